// Formatting of amounts. `money` is the object of that name in a policy's metadata.

/** The ISO 4217 currencies whose minor unit is not a hundredth. Browsers deviate from the standard. */
const MINOR_DIGITS = [
  [0, "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX UYI VND VUV XAF XOF XPF"],
  [3, "BHD IQD JOD KWD LYD OMR TND"],
  [4, "CLF UYW"],
].flatMap(([digits, codes]) => codes.split(" ").map((code) => [code, digits]));
const digitsByCode = new Map(MINOR_DIGITS);
const digitsOf = (code) => digitsByCode.get(code) ?? 2;

const formats = new Map();

function numberFormat(options) {
  const key = JSON.stringify(options);
  if (!formats.has(key)) formats.set(key, new Intl.NumberFormat("en", options));
  return formats.get(key);
}

/** Converts a stored amount to the currency's major unit, such as dollars. */
export function majorUnits(amount, money, currency) {
  return Number(amount) / (money?.minor_units ? 10 ** digitsOf(currency ?? money.currency) : 1);
}

/** Formats a stored amount. `currency` overrides that of `money`. A masked amount is returned unchanged. */
export function formatMoney(amount, money, currency, { compact = false } = {}) {
  if (amount === null || amount === undefined) return "–";
  if (Number.isNaN(Number(amount))) return String(amount);
  const code = currency || money?.currency;
  const [digits, value] = [digitsOf(code), majorUnits(amount, money, code)];
  const hasSymbol = /^[A-Z]{3}$/.test(code) && code !== "XXX";
  // An amount below the minor unit must not appear to be zero.
  const isTiny = !money?.minor_units && Math.abs(value) < 10 ** -digits;
  const text = numberFormat({
    ...(hasSymbol && { style: "currency", currency: code }),
    ...(compact
      ? { notation: "compact", maximumSignificantDigits: 3 }
      : { minimumFractionDigits: digits, maximumFractionDigits: isTiny ? 8 : digits }),
  }).format(value);
  return code && !hasSymbol ? `${code}\u00a0${text}` : text;
}
