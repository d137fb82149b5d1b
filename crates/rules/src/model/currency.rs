//! The currency of a policy's amounts.

use super::event::EventTable;
use std::borrow::Cow;
use tollgate_schema::value::Value;

/// The scaled value of an amount of 1, as in a DECIMAL.
pub const AMOUNT_SCALE: i128 = 1_000_000_000_000;

/// Returns an amount multiplied by [`AMOUNT_SCALE`], for totals. NULL counts as zero.
#[inline]
pub fn scaled_amount(amount: &Value) -> i128 {
    match *amount {
        Value::Decimal(decimal) => decimal.0,
        // Eight decimal places keep binary rounding errors out of the sums. An amount beyond the range of
        // DECIMAL counts as zero, because it would saturate them.
        Value::Float(float) if float.abs() < 1e26 => ((float * 1e8).round() as i128).saturating_mul(10_000),
        ref other => i128::from(other.as_integer().unwrap_or(0)) * AMOUNT_SCALE,
    }
}

/// The source of an event's currency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Currency {
    /// An alphabetic ISO 4217 code.
    Fixed(String),
    /// The index of the event value that holds the code.
    Column(usize),
}

/// The ISO 4217 code for "no currency".
const UNKNOWN: &str = "XXX";

/// Each alphabetic ISO 4217 code, followed by its numeric code.
const ISO_4217: &str = "\
    AED784 AFN971 ALL008 AMD051 AOA973 ARS032 AUD036 AWG533 AZN944 BAM977 BBD052 BDT050 BGN975 BHD048 \
    BIF108 BMD060 BND096 BOB068 BOV984 BRL986 BSD044 BTN064 BWP072 BYN933 BZD084 CAD124 CDF976 CHE947 \
    CHF756 CHW948 CLF990 CLP152 CNY156 COP170 COU970 CRC188 CUC931 CUP192 CVE132 CZK203 DJF262 DKK208 \
    DOP214 DZD012 EGP818 ERN232 ETB230 EUR978 FJD242 FKP238 GBP826 GEL981 GHS936 GIP292 GMD270 GNF324 \
    GTQ320 GYD328 HKD344 HNL340 HRK191 HTG332 HUF348 IDR360 ILS376 INR356 IQD368 IRR364 ISK352 JMD388 \
    JOD400 JPY392 KES404 KGS417 KHR116 KMF174 KPW408 KRW410 KWD414 KYD136 KZT398 LAK418 LBP422 LKR144 \
    LRD430 LSL426 LYD434 MAD504 MDL498 MGA969 MKD807 MMK104 MNT496 MOP446 MRU929 MUR480 MVR462 MWK454 \
    MXN484 MXV979 MYR458 MZN943 NAD516 NGN566 NIO558 NOK578 NPR524 NZD554 OMR512 PAB590 PEN604 PGK598 \
    PHP608 PKR586 PLN985 PYG600 QAR634 RON946 RSD941 RUB643 RWF646 SAR682 SBD090 SCR690 SDG938 SEK752 \
    SGD702 SHP654 SLE925 SLL694 SOS706 SRD968 SSP728 STN930 SVC222 SYP760 SZL748 THB764 TJS972 TMT934 \
    TND788 TOP776 TRY949 TTD780 TWD901 TZS834 UAH980 UGX800 USD840 USN997 UYI940 UYU858 UYW927 UZS860 \
    VED926 VES928 VND704 VUV548 WST882 XAF950 XAG961 XAU959 XBA955 XBB956 XBC957 XBD958 XCD951 XCG532 \
    XDR960 XOF952 XPD964 XPF953 XPT962 XSU994 XTS963 XUA965 XXX999 YER886 ZAR710 ZMW967 ZWG924 ZWL932";

/// The other codes that events can have. The set is fixed, because totals are stored for each currency.
const UNOFFICIAL: [&str; 10] = ["BTC", "CNH", "DAI", "ETH", "EURC", "LTC", "SOL", "USDC", "USDT", "XRP"];

/// Returns whether `text` has the form of an alphabetic code. It need not be in ISO 4217, like `USDT`.
pub(crate) fn is_currency_code(text: &str) -> bool {
    (3..=4).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// Returns the uppercase alphabetic code for the value of a currency column, or `XXX` if it is unknown.
pub fn currency_code(value: &Value) -> Cow<'static, str> {
    let number = match value {
        Value::Varchar(text) if is_currency_code(text.trim()) => {
            let official =
                (0..ISO_4217.len()).step_by("USD840 ".len()).map(|start| &ISO_4217[start..start + 3]);
            let text = text.trim();
            let mut codes = official.chain(UNOFFICIAL);
            return codes.find(|code| code.eq_ignore_ascii_case(text)).unwrap_or(UNKNOWN).into();
        }
        Value::Varchar(text) => text.trim().parse::<i64>().ok(),
        other => other.as_integer(),
    };

    let digits = number.map(|number| format!("{number:03}"));
    let entry = digits.and_then(|digits| ISO_4217.split(' ').find(|entry| entry[3..] == digits));
    entry.map_or(UNKNOWN, |entry| &entry[..3]).into()
}

impl EventTable {
    /// Returns the index of the value that holds the currency, if the currency varies by event.
    pub fn currency_column(&self) -> Option<usize> {
        match self.currency {
            Some(Currency::Column(value)) => Some(value),
            _ => None,
        }
    }

    /// Returns the currency of the event with these values, or `None` if the policy declares no currency.
    #[inline]
    pub fn currency_of(&self, values: &[Value]) -> Option<Cow<'_, str>> {
        Some(match self.currency.as_ref()? {
            Currency::Fixed(code) => code.into(),
            Currency::Column(value) => values.get(*value).map_or(UNKNOWN.into(), currency_code),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn currency_codes_are_normalized() {
        let codes = [(" eur", "EUR"), ("978", "EUR"), ("036", "AUD"), ("usdt", "USDT"), ("001", "XXX")];
        for (text, code) in
            codes.into_iter().chain(["", "€", "dollars", "QQQ", "-36"].map(|text| (text, "XXX")))
        {
            assert_eq!(currency_code(&Value::from(text)), code, "{text}");
        }

        assert_eq!(currency_code(&Value::SmallInt(36)), "AUD");
        assert_eq!(currency_code(&Value::from("zwl")), "ZWL");
        assert_eq!(currency_code(&Value::Null), "XXX");
    }
}
