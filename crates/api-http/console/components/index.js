// The shared components. Import chart.js and code-editor.js directly, because they load large libraries.

export * from "./button.js";
export * from "./date-range.js";
export * from "./dialog.js";
export * from "./feedback.js";
export * from "./fields.js";
export * from "./form.js";
export * from "./icon.js";
export * from "./layout.js";
export * from "./links.js";
export * from "./table.js";
export * from "./toast.js";
export * from "./values.js";
