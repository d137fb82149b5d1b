// Downloads and the clipboard.

/** Saves a string or a blob as a file. */
export function download(name, content) {
  const href = URL.createObjectURL(new Blob([content]));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** Copies text to the clipboard and returns whether it succeeded. */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // The Clipboard API requires HTTPS or localhost, so fall back to `execCommand`.
    const focused = document.activeElement;
    const field = Object.assign(document.createElement("textarea"), {
      value: text,
      className: "visually-hidden",
    });
    (document.querySelector("dialog:modal") ?? document.body).append(field);
    field.select();
    const isCopied = document.execCommand("copy");
    field.remove();
    focused?.focus();
    return isCopied;
  }
}
