/** Streams an object from a store. A broken download resumes, unless the object has changed. */
import { anySignal, MycnetError, onAbort } from "../../../../core/mod.ts";
import { responseTimeoutMs, type S3Client, type S3Request } from "./client.ts";
import { formatS3Url, type S3Location } from "./location.ts";

interface Progress {
  /** The number of bytes that were yielded. */
  offset: number;
  /** The ETag of the response that they started in. */
  etag: string | null;
  /** The object's size, if the store has told it. */
  size: number | undefined;
}

/** Yields the bytes of an object. It ends without an error only after the last one. */
export async function* downloadObject(
  client: S3Client,
  location: S3Location,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const request: S3Request = { action: "read", method: "GET", location, signal };
  const progress: Progress = { offset: 0, etag: null, size: undefined };
  let failures = 0;
  while (progress.offset !== progress.size) {
    const startOffset = progress.offset;
    try {
      yield* readRest(client, request, progress);
      return;
    } catch (error) {
      // Without an ETag, the rest might come from another object.
      if (progress.offset > 0 && progress.etag === null) throw error;
      failures = progress.offset > startOffset ? 1 : failures + 1;
      await client.beforeRetry(error, failures, signal);
    }
  }
}

/** Makes one attempt. Only waits for the store have a time limit, so the consumer may be slow. */
async function* readRest(
  client: S3Client,
  request: S3Request,
  progress: Progress,
): AsyncGenerator<Uint8Array> {
  const connection = new AbortController();
  const waitFor = <T>(step: () => Promise<T>): Promise<T> =>
    client.within(request, responseTimeoutMs, async (late) => {
      using _late = onAbort(late, () => connection.abort());
      return await step();
    });
  const { offset, etag } = progress;
  const headers = offset === 0 ? undefined : { "range": `bytes=${offset}-`, "if-match": etag! };
  const signal = anySignal(request.signal, connection.signal);
  const response = await waitFor(() => client.start({ ...request, headers, signal }));
  const reader = response.body?.getReader();
  try {
    if (offset > 0) checkContinues(request.location, response, progress);
    else {
      const length = response.headers.get("content-length");
      progress.size = length === null ? undefined : Number(length);
      progress.etag = response.headers.get("etag");
    }
    while (reader !== undefined) {
      const { done, value } = await waitFor(() => reader.read());
      if (done) break;
      progress.offset += value.length;
      yield value;
    }
  } finally {
    await reader?.cancel().catch(() => {});
  }
  if (progress.offset < (progress.size ?? 0)) {
    throw client.failure(request, `sent only ${progress.offset} of ${progress.size} bytes`);
  }
}

/** Guards against a store or proxy that ignores `Range` or `If-Match`. */
function checkContinues(location: S3Location, { headers }: Response, progress: Progress): void {
  const isRest = headers.get("content-range")?.startsWith(`bytes ${progress.offset}-`);
  if (isRest && headers.get("etag") === progress.etag) return;
  const message = `cannot resume reading ${formatS3Url(location)} at byte ${progress.offset}: ` +
    "the store sent another range or another object";
  throw new MycnetError("conflict", message, { remedy: "Run the command again." });
}
