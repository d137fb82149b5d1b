//! Names, parameter types and result types of the built-in scalar functions.

use crate::scalar::Kind;

/// The group of functions that one module implements.
pub(crate) enum Family {
    Strings,
    Numbers,
    Times,
    Identifiers,
    NormalForms,
    Keys,
    Powers,
    Geo,
}

/// The type of a function parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parameter {
    Value(Kind),
    /// A number of any type, converted to FLOAT.
    Number,
    /// A value of any type.
    Any,
    /// A regular expression, known at compile time.
    Pattern,
    /// An address or a network, known at compile time.
    Network,
    /// A time zone, known at compile time.
    Zone,
    /// The name of a file with hops between stations, known at compile time.
    Timetable,
}

/// One overload of a function.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    pub(crate) parameters: &'static [Parameter],
    pub(crate) result: Kind,
    pub(crate) function: Function,
    /// An example call, for error messages.
    pub(crate) example: &'static str,
}

macro_rules! functions {
    ($($family:ident {
        $($function:ident $name:literal ($($parameter:expr),*) -> $result:ident, $example:literal;)*
    })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub(crate) enum Function {
            Least,
            Greatest,
            Absolute,
            Sign,
            Floor,
            Ceiling,
            Round,
            Truncate,
            JoinKey,
            Lookup,
            $($($function,)*)*
        }

        /// All overloads, except those that the checker handles individually.
        pub(crate) const SIGNATURES: &[Signature] = &[$($(Signature {
            name: $name,
            parameters: &[$($parameter),*],
            result: Kind::$result,
            function: Function::$function,
            example: $example,
        },)*)*];

        impl Function {
            #[inline]
            pub(crate) fn family(self) -> Family {
                match self {
                    $($(Function::$function)|* => Family::$family,)*
                    Function::JoinKey | Function::Lookup => Family::Keys,
                    _ => Family::Numbers,
                }
            }
        }
    };
}

use Parameter::{
    Any as ANY, Network as NETWORK, Number as NUMBER, Pattern as PATTERN, Timetable as TIMETABLE,
    Zone as ZONE,
};

const BOOL: Parameter = Parameter::Value(Kind::Bool);
const INTEGER: Parameter = Parameter::Value(Kind::Integer);
const DECIMAL: Parameter = Parameter::Value(Kind::Decimal);
const FLOAT: Parameter = Parameter::Value(Kind::Float);
const TEXT: Parameter = Parameter::Value(Kind::Text);
const BINARY: Parameter = Parameter::Value(Kind::Binary);
const TIME: Parameter = Parameter::Value(Kind::Time);
const DURATION: Parameter = Parameter::Value(Kind::Duration);

functions! {
    Strings {
        Characters "size" (TEXT) -> Integer, "size(name)";
        Bytes "size" (BINARY) -> Integer, "size(token)";
        Contains "contains" (TEXT, TEXT) -> Bool, "name.contains(\"ltd\")";
        StartsWith "startsWith" (TEXT, TEXT) -> Bool, "merchant_id.startsWith(\"m-\")";
        EndsWith "endsWith" (TEXT, TEXT) -> Bool, "email.endsWith(\".example\")";
        Matches "matches" (TEXT, PATTERN) -> Bool, "name.matches(\"^[A-Z]+$\")";
        Extract "extract" (TEXT, PATTERN) -> Text, "reference.extract(\"INV-([0-9]+)\")";
        LowerAscii "lowerAscii" (TEXT) -> Text, "country.lowerAscii()";
        UpperAscii "upperAscii" (TEXT) -> Text, "country.upperAscii()";
        Trim "trim" (TEXT) -> Text, "name.trim()";
        Reverse "reverse" (TEXT) -> Text, "name.reverse()";
        Replace "replace" (TEXT, TEXT, TEXT) -> Text, "phone.replace(\"-\", \"\")";
        CharacterAt "charAt" (TEXT, INTEGER) -> Text, "name.charAt(0)";
        Substring "substring" (TEXT, INTEGER) -> Text, "phone.substring(3)";
        Between "substring" (TEXT, INTEGER, INTEGER) -> Text, "phone.substring(0, 3)";
        IndexOf "indexOf" (TEXT, TEXT) -> Integer, "name.indexOf(\" \")";
        LastIndexOf "lastIndexOf" (TEXT, TEXT) -> Integer, "name.lastIndexOf(\" \")";
        BoolOfBool "bool" (BOOL) -> Bool, "bool(flag)";
        BoolOfText "bool" (TEXT) -> Bool, "bool(flag)";
        TextOfBool "string" (BOOL) -> Text, "string(flag)";
        TextOfInteger "string" (INTEGER) -> Text, "string(code)";
        TextOfDecimal "string" (DECIMAL) -> Text, "string(amount)";
        TextOfFloat "string" (FLOAT) -> Text, "string(rate)";
        TextOfText "string" (TEXT) -> Text, "string(name)";
        TextOfBinary "string" (BINARY) -> Text, "string(token)";
        TextOfTime "string" (TIME) -> Text, "string(now)";
        TextOfDuration "string" (DURATION) -> Text, "string(now - since)";
        BinaryOfText "bytes" (TEXT) -> Binary, "bytes(name)";
        BinaryOfBinary "bytes" (BINARY) -> Binary, "bytes(token)";
    }
    Numbers {
        IntegerOfInteger "int" (INTEGER) -> Integer, "int(amount)";
        IntegerOfDecimal "int" (DECIMAL) -> Integer, "int(amount)";
        IntegerOfFloat "int" (FLOAT) -> Integer, "int(amount)";
        IntegerOfText "int" (TEXT) -> Integer, "int(code)";
        IntegerOfBool "int" (BOOL) -> Integer, "int(given(device_id))";
        FloatOfNumber "double" (NUMBER) -> Float, "double(amount)";
        FloatOfText "double" (TEXT) -> Float, "double(code)";
        DecimalOfInteger "decimal" (INTEGER) -> Decimal, "decimal(cents)";
        DecimalOfDecimal "decimal" (DECIMAL) -> Decimal, "decimal(amount)";
        DecimalOfFloat "decimal" (FLOAT) -> Decimal, "decimal(rate)";
        DecimalOfText "decimal" (TEXT) -> Decimal, "decimal(code)";
    }
    Times {
        SecondsOfTime "int" (TIME) -> Integer, "int(now)";
        TimeOfText "timestamp" (TEXT) -> Time, "timestamp(\"2026-03-02T10:00:00Z\")";
        TimeOfSeconds "timestamp" (INTEGER) -> Time, "timestamp(seconds)";
        TimeOfTime "timestamp" (TIME) -> Time, "timestamp(now)";
        DurationOfText "duration" (TEXT) -> Duration, "duration(\"1h30m\")";
        DurationOfDuration "duration" (DURATION) -> Duration, "duration(now - since)";
        Year "getFullYear" (TIME) -> Integer, "now.getFullYear()";
        YearIn "getFullYear" (TIME, ZONE) -> Integer, "now.getFullYear(\"Europe/Berlin\")";
        Month "getMonth" (TIME) -> Integer, "now.getMonth()";
        MonthIn "getMonth" (TIME, ZONE) -> Integer, "now.getMonth(\"Europe/Berlin\")";
        DayOfYear "getDayOfYear" (TIME) -> Integer, "now.getDayOfYear()";
        DayOfYearIn "getDayOfYear" (TIME, ZONE) -> Integer, "now.getDayOfYear(\"Europe/Berlin\")";
        DayOfMonth "getDayOfMonth" (TIME) -> Integer, "now.getDayOfMonth()";
        DayOfMonthIn "getDayOfMonth" (TIME, ZONE) -> Integer, "now.getDayOfMonth(\"Europe/Berlin\")";
        Date "getDate" (TIME) -> Integer, "now.getDate()";
        DateIn "getDate" (TIME, ZONE) -> Integer, "now.getDate(\"Europe/Berlin\")";
        DayOfWeek "getDayOfWeek" (TIME) -> Integer, "now.getDayOfWeek()";
        DayOfWeekIn "getDayOfWeek" (TIME, ZONE) -> Integer, "now.getDayOfWeek(\"Europe/Berlin\")";
        Hours "getHours" (TIME) -> Integer, "now.getHours()";
        HoursIn "getHours" (TIME, ZONE) -> Integer, "now.getHours(\"Europe/Berlin\")";
        HoursOf "getHours" (DURATION) -> Integer, "(now - since).getHours()";
        Minutes "getMinutes" (TIME) -> Integer, "now.getMinutes()";
        MinutesIn "getMinutes" (TIME, ZONE) -> Integer, "now.getMinutes(\"Europe/Berlin\")";
        MinutesOf "getMinutes" (DURATION) -> Integer, "(now - since).getMinutes()";
        Seconds "getSeconds" (TIME) -> Integer, "now.getSeconds()";
        SecondsIn "getSeconds" (TIME, ZONE) -> Integer, "now.getSeconds(\"Europe/Berlin\")";
        SecondsOf "getSeconds" (DURATION) -> Integer, "(now - since).getSeconds()";
        Milliseconds "getMilliseconds" (TIME) -> Integer, "now.getMilliseconds()";
        MillisecondsIn "getMilliseconds" (TIME, ZONE) -> Integer, "now.getMilliseconds(\"Europe/Berlin\")";
        MillisecondsOf "getMilliseconds" (DURATION) -> Integer, "(now - since).getMilliseconds()";
    }
    Identifiers {
        EmailNormal "email_normal" (TEXT) -> Text, "email_normal(email)";
        EmailDomain "email_domain" (TEXT) -> Text, "email_domain(email)";
        Bin "bin" (TEXT) -> Text, "bin(card_number)";
        BinOfNumber "bin" (INTEGER) -> Text, "bin(card_number)";
        BinOfLength "bin" (TEXT, INTEGER) -> Text, "bin(card_number, 8)";
        InNetwork "in_network" (TEXT, NETWORK) -> Bool, "in_network(ip, \"10.0.0.0/8\")";
    }
    NormalForms {
        Lower "lower" (TEXT) -> Text, "name.lower()";
        Upper "upper" (TEXT) -> Text, "name.upper()";
        TextNormal "text_normal" (TEXT) -> Text, "text_normal(name)";
        IbanNormal "iban_normal" (TEXT) -> Text, "iban_normal(iban)";
        IpNormal "ip_normal" (TEXT) -> Text, "ip_normal(ip)";
        IpPrefix "ip_prefix" (TEXT, INTEGER, INTEGER) -> Text, "ip_prefix(ip, 24, 64)";
    }
    Keys {
        Hash "hash" (ANY) -> Integer, "hash(account_id)";
        Bucket "bucket" (ANY, TEXT) -> Integer, "bucket(account_id, \"new_limit\")";
    }
    Powers {
        SquareRoot "math.sqrt" (NUMBER) -> Float, "math.sqrt(amount)";
        Power "math.pow" (NUMBER, NUMBER) -> Float, "math.pow(amount, 2)";
        Exp "math.exp" (NUMBER) -> Float, "math.exp(rate)";
        Log "math.log" (NUMBER) -> Float, "math.log(amount)";
        Log1p "math.log1p" (NUMBER) -> Float, "math.log1p(amount)";
        Log2 "math.log2" (NUMBER) -> Float, "math.log2(amount)";
        Log10 "math.log10" (NUMBER) -> Float, "math.log10(amount)";
    }
    Geo {
        Distance "distance_km" (NUMBER, NUMBER, NUMBER, NUMBER) -> Float, "distance_km(lat, lon, p.lat, p.lon)";
        Speed "speed_kmh" (NUMBER, NUMBER, TIME, NUMBER, NUMBER, TIME) -> Float,
            "speed_kmh(lat, lon, now, p.lat, p.lon, p.at)";
        TravelByNames "travel_time" (TEXT, TEXT, TIMETABLE) -> Duration,
            "travel_time(\"Harvard\", station, \"hops.csv\")";
        TravelByNumbers "travel_time" (INTEGER, INTEGER, TIMETABLE) -> Duration,
            "travel_time(7, station, \"hops.csv\")";
    }
}

impl Function {
    /// Returns whether the result can differ between releases, for example because of new time zone data.
    /// Such results are stored with the decision, so that its explanation does not change.
    pub(crate) fn may_change(self) -> bool {
        use Function as F;

        matches!(
            self,
            F::YearIn
                | F::MonthIn
                | F::DayOfYearIn
                | F::DayOfMonthIn
                | F::DateIn
                | F::DayOfWeekIn
                | F::HoursIn
                | F::MinutesIn
                | F::SecondsIn
                | F::MillisecondsIn
                | F::EmailNormal
                | F::Distance
                | F::Speed
        )
    }
}
