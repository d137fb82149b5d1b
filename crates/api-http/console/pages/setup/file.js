// Sends the bytes of a file to the server, which reads them as the command line does.

import { Failure } from "../../lib/http.js";

/** The server's limits on the part of a file that it learns from, before and after decompression. */
const SAMPLE_BYTES_MAX = 16 << 20;
const SAMPLE_TEXT_BYTES_MAX = 64 << 20;
const CHUNK_BYTES = 1 << 20;

const unreadable = (file) => () => {
  throw new Failure("rejected", `Cannot read ${file.name}. It is corrupt, or changed after you selected it`);
};

async function isGzip(file) {
  const [first, second] = new Uint8Array(await file.slice(0, 2).arrayBuffer().catch(unreadable(file)));
  return first === 0x1f && second === 0x8b;
}

function base64(blob) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result.split(",")[1] ?? "");
    reader.onerror = reject;
    reader.readAsDataURL(blob);
  });
}

/** Returns the `data` and `is_partial` of a request to generate a pack. */
export async function readSample(file) {
  const isCompressed = await isGzip(file);
  const compress = () => {
    const text = file.slice(0, SAMPLE_TEXT_BYTES_MAX).stream();
    return new Response(text.pipeThrough(new CompressionStream("gzip"))).blob().catch(unreadable(file));
  };

  const compressed = isCompressed ? file : await compress();
  return {
    data: await base64(compressed.slice(0, SAMPLE_BYTES_MAX)).catch(unreadable(file)),
    is_partial: compressed.size > SAMPLE_BYTES_MAX || (!isCompressed && file.size > SAMPLE_TEXT_BYTES_MAX),
  };
}

/**
 * Yields `{columns, rows, bytes}` for consecutive parts of a file, where `bytes` is the progress through it.
 * `send` posts a request to the server.
 */
export async function* readRows(file, format, send) {
  let bytes = 0;
  const count = (chunk, controller) => {
    bytes += chunk.length;
    controller.enqueue(chunk);
  };
  const raw = file.stream().pipeThrough(new TransformStream({ transform: count }));
  const reader = ((await isGzip(file)) ? raw.pipeThrough(new DecompressionStream("gzip")) : raw).getReader();

  let pending = new Blob();
  let isAtEnd = false;
  let columns = null;
  let position = null;
  do {
    while (!isAtEnd && pending.size <= CHUNK_BYTES) {
      const { value, done } = await reader.read().catch(unreadable(file));
      if (value) pending = new Blob([pending, value]);
      isAtEnd = done;
    }

    const data = await base64(pending.slice(0, CHUNK_BYTES));
    const chunk = await send("/api/v1/csv/rows", {
      data,
      is_partial: pending.size > CHUNK_BYTES,
      format,
      position,
    });
    columns ??= chunk.columns;
    position = chunk.position;
    pending = pending.slice(chunk.bytes);
    yield { columns, rows: chunk.rows, bytes };
  } while (pending.size > 0);
}
