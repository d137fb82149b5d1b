// Generates messages with jPOS and Prowide (`write`), and parses Tollgate's responses with them (`read`).

import com.google.gson.*;
import com.prowidesoftware.swift.model.mx.*;
import com.prowidesoftware.swift.model.mx.dic.*;
import java.math.BigDecimal;
import java.nio.file.*;
import java.time.OffsetDateTime;
import java.util.*;
import java.util.regex.Pattern;
import org.jpos.iso.*;
import org.jpos.iso.packager.*;

public class Messages {
    static final Map<String, ISOPackager> PACKAGERS =
        Map.of("iso8583", new ISO87APackager(), "iso8583-bcd", new ISO87BPackager());
    static final OffsetDateTime AT = OffsetDateTime.parse("2026-03-02T11:00:00+01:00");
    static final HexFormat HEX = HexFormat.of();

    public static void main(String[] arguments) throws Exception {
        var sent = new ArrayList<ISOMsg>();
        var all = JsonParser.parseString(Files.readString(Path.of("fields.json"))).getAsJsonObject();
        for (var mti : all.keySet()) {
            var message = new ISOMsg(mti);
            for (var field : all.getAsJsonObject(mti).entrySet()) {
                int number = Integer.parseInt(field.getKey());
                var text = field.getValue().getAsString();
                if (Set.of(52, 64, 128).contains(number)) message.set(number, HEX.parseHex(text));
                else message.set(number, text);
            }
            sent.add(message);
        }
        if (arguments[0].equals("write")) write(sent);
        else read(sent);
    }

    static CashAccount38 account(String iban) {
        return new CashAccount38().setId(new AccountIdentification4Choice().setIBAN(iban));
    }

    static void write(List<ISOMsg> sent) throws Exception {
        for (var name : PACKAGERS.keySet()) {
            var lines = new ArrayList<String>();
            for (var message : sent) {
                message.setPackager(PACKAGERS.get(name));
                lines.add(HEX.formatHex(message.pack()));
            }
            Files.write(Path.of("jpos." + name + ".hex"), lines);
        }
        var bank = new BranchAndFinancialInstitutionIdentification6()
            .setFinInstnId(new FinancialInstitutionIdentification18().setBICFI("COBADEFF"));
        var transfers = new FIToFICustomerCreditTransferV08().setGrpHdr(new GroupHeader93()
            .setMsgId("M1").setCreDtTm(AT).setNbOfTxs("2")
            .setSttlmInf(new SettlementInstruction7().setSttlmMtd(SettlementMethod1Code.CLRG)));
        for (var one : new String[][] {{"rent & heat", "6000.50", "1"}, {"car", "4000", "2"}}) {
            transfers.addCdtTrfTxInf(new CreditTransferTransaction39()
                .setPmtId(new PaymentIdentification7().setInstrId("I" + one[2]).setEndToEndId(one[0])
                    .setTxId("T" + one[2]).setUETR("00000000-0000-4000-8000-00000000000" + one[2]))
                .setIntrBkSttlmAmt(new ActiveCurrencyAndAmount().setCcy("EUR").setValue(new BigDecimal(one[1])))
                .setChrgBr(ChargeBearerType1Code.SLEV).setDbtrAgt(bank).setCdtrAgt(bank)
                .setDbtr(new PartyIdentification135().setCtctDtls(new Contact4().setMobNb("+44-7700900123")))
                .setCdtr(new PartyIdentification135().setNm("Bo"))
                .setDbtrAcct(account("DE89370400440532013000")).setCdtrAcct(account("NL91ABNA0417164300")));
        }
        var transfer = new MxPacs00800108().setFIToFICstmrCdtTrf(transfers);
        transfer.setAppHdr(AppHdrFactory.createBusinessAppHdrV02("COBADEFF", "ABNANL2A", "M1", transfer.getMxId()));
        Files.writeString(Path.of("pacs.008.001.08.xml"), transfer.message());
        var report = new FIToFIPaymentStatusReportV10()
            .setGrpHdr(new GroupHeader91().setMsgId("M2").setCreDtTm(AT))
            .addTxInfAndSts(new PaymentTransaction110().setOrgnlEndToEndId("car").setTxSts("RJCT")
                .addStsRsnInf(new StatusReasonInformation12().setRsn(new StatusReason6Choice().setCd("FR01"))));
        Files.writeString(Path.of("pacs.002.001.10.xml"), new MxPacs00200110().setFIToFIPmtStsRpt(report).message());
    }

    static void read(List<ISOMsg> sent) throws Exception {
        for (var name : PACKAGERS.keySet()) {
            var lines = Files.readAllLines(Path.of("jpos." + name + ".answer.hex")).iterator();
            for (var request : sent) {
                var response = new ISOMsg();
                response.setPackager(PACKAGERS.get(name));
                var bytes = HEX.parseHex(lines.next());
                equal(response.unpack(bytes), bytes.length);
                equal(Integer.parseInt(response.getMTI()), Integer.parseInt(request.getMTI()) + 10);
                equal(response.getString(39), request.getMTI().equals("0100") ? "43" : "00");
                for (int number : new int[] {2, 3, 4, 7, 11, 32, 37, 41, 49, 90}) {
                    equal(response.getString(number), request.getString(number));
                }
                System.out.println(name + " " + response.getMTI() + " " + response.getString(39));
            }
        }
        for (var name : List.of("pain.001.001.03", "pain.001.001.09", "pacs.008.001.08")) {
            var ours = Files.readString(Path.of(name + ".answer.xml"));
            var report = AbstractMX.parse(ours);
            // Prowide drops unknown elements and writes the rest in schema order, so a round trip validates
            // both.
            equal(elements(report.message()), elements(ours));
            System.out.println(report.getMxId().id() + " " + elements(report.message()));
        }
    }

    static List<String> elements(String xml) {
        return Pattern.compile("<(?:\\w+:)?(\\w+)>([^<]*)").matcher(xml).results()
            .map(tag -> tag.group(1) + (tag.group(1).equals("CreDtTm") ? "" : " " + tag.group(2).strip())).toList();
    }

    static void equal(Object got, Object expected) {
        if (!Objects.equals(got, expected)) throw new AssertionError("expected " + expected + ", got " + got);
    }
}
