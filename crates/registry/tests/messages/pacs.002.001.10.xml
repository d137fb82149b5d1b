<?xml version="1.0" encoding="UTF-8" ?>
<pacs:Document xmlns:pacs="urn:iso:std:iso:20022:tech:xsd:pacs.002.001.10">
    <pacs:FIToFIPmtStsRpt>
        <pacs:GrpHdr>
            <pacs:MsgId>M2</pacs:MsgId>
            <pacs:CreDtTm>2026-03-02T11:00:00+01:00</pacs:CreDtTm>
        </pacs:GrpHdr>
        <pacs:TxInfAndSts>
            <pacs:OrgnlEndToEndId>car</pacs:OrgnlEndToEndId>
            <pacs:TxSts>RJCT</pacs:TxSts>
            <pacs:StsRsnInf>
                <pacs:Rsn>
                    <pacs:Cd>FR01</pacs:Cd>
                </pacs:Rsn>
            </pacs:StsRsnInf>
        </pacs:TxInfAndSts>
    </pacs:FIToFIPmtStsRpt>
</pacs:Document>
