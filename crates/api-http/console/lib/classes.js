/** Joins CSS class names, skipping falsy ones. */
export const classes = (...names) => names.filter(Boolean).join(" ") || undefined;
