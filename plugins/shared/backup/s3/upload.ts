/**
 * Streams an object to a store, one part at a time.
 *
 * The object appears only with the last request, so a failure leaves an earlier one as it was.
 */
import { errorFields, MycnetError, withTimeout } from "../../../../core/mod.ts";
import type { S3Client, S3Request } from "./client.ts";
import { refusalOf } from "./errors.ts";
import { formatS3Url, type S3Location } from "./location.ts";
import { xmlEscape, xmlText } from "./xml.ts";

/** S3's limit for one upload. */
const maxParts = 10_000;
/** S3 may take several minutes to join the parts. */
const completeTimeoutMs = 15 * 60_000;
/** The time for aborting a failed upload. It delays the exit of a cancelled command. */
const abortTimeoutMs = 5000;
/** Metadata with a random value, by which an upload recognizes its own object. */
const markHeader = "x-amz-meta-mycnet-upload";
const contentType = { "content-type": "application/octet-stream" };

/** Creates or replaces an object, if `chunks` ends without an error. */
export async function uploadObject(
  client: S3Client,
  location: S3Location,
  chunks: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): Promise<void> {
  const target = { action: "write", location, signal };
  let upload: MultipartUpload | undefined;
  try {
    for await (const { body, isLast } of partsOf(chunks, client.partBytes)) {
      if (isLast && upload === undefined) {
        await client.send({
          ...target,
          method: "PUT",
          headers: { ...contentType, ...client.encryptionHeaders },
          body,
        });
        return;
      }
      upload ??= await MultipartUpload.create(client, target);
      await upload.add(body);
    }
    await upload?.complete();
  } catch (error) {
    await upload?.abort();
    throw error;
  }
}

/** Deletes the parts of an unfinished upload. One that is gone already is no error. */
export async function abortUpload(
  client: S3Client,
  location: S3Location,
  uploadId: string,
  signal: AbortSignal,
): Promise<void> {
  const action = "abort the upload of";
  try {
    await client.send({ action, method: "DELETE", location, query: { uploadId }, signal });
  } catch (error) {
    if (refusalOf(error).status !== 404) throw error;
  }
}

/** Yields parts of equal size, and a last one that may be smaller. They share one buffer. */
async function* partsOf(
  chunks: AsyncIterable<Uint8Array>,
  partBytes: number,
): AsyncGenerator<{ body: Uint8Array<ArrayBuffer>; isLast: boolean }> {
  const buffer = new Uint8Array(partBytes);
  let filled = 0;
  for await (const chunk of chunks) {
    let rest = chunk;
    while (rest.length > 0) {
      if (filled === partBytes) {
        yield { body: buffer, isLast: false };
        filled = 0;
      }
      const piece = rest.subarray(0, partBytes - filled);
      buffer.set(piece, filled);
      filled += piece.length;
      rest = rest.subarray(piece.length);
    }
  }
  yield { body: buffer.subarray(0, filled), isLast: true };
}

type Target = Pick<S3Request, "action" | "location" | "signal">;

class MultipartUpload {
  readonly #client: S3Client;
  readonly #target: Target;
  readonly #uploadId: string;
  readonly #mark: string;
  readonly #etags: string[] = [];

  private constructor(client: S3Client, target: Target, uploadId: string, mark: string) {
    this.#client = client;
    this.#target = target;
    this.#uploadId = uploadId;
    this.#mark = mark;
  }

  static async create(client: S3Client, target: Target): Promise<MultipartUpload> {
    const mark = client.host.id();
    const { text } = await client.send({
      ...target,
      method: "POST",
      query: { uploads: "" },
      headers: { ...contentType, ...client.encryptionHeaders, [markHeader]: mark },
      body: new Uint8Array(),
      expect: "UploadId",
    });
    return new MultipartUpload(client, target, xmlText(text, "UploadId")!, mark);
  }

  async add(body: Uint8Array<ArrayBuffer>): Promise<void> {
    if (this.#etags.length === maxParts) {
      const message = `${formatS3Url(this.#target.location)} needs more than ${maxParts} parts`;
      const remedy = "Raise s3.partSizeMiB of mycnet.backups.";
      throw new MycnetError("too_large", message, { remedy });
    }
    const query = { partNumber: `${this.#etags.length + 1}`, uploadId: this.#uploadId };
    const request: S3Request = { ...this.#target, method: "PUT", query, body };
    const { headers } = await this.#client.send(request);
    const etag = headers.get("etag");
    if (etag === null) throw this.#client.failure(request, "sent no ETag for a part");
    this.#etags.push(etag);
  }

  async complete(): Promise<void> {
    const parts = this.#etags.map((etag, at) =>
      `<Part><PartNumber>${at + 1}</PartNumber><ETag>${xmlEscape(etag)}</ETag></Part>`
    );
    const xml = '<CompleteMultipartUpload xmlns="http://s3.amazonaws.com/doc/2006-03-01/">' +
      `${parts.join("")}</CompleteMultipartUpload>`;
    try {
      await this.#client.send({
        ...this.#target,
        method: "POST",
        query: { uploadId: this.#uploadId },
        headers: { "content-type": "application/xml" },
        body: new TextEncoder().encode(xml),
        expect: "CompleteMultipartUploadResult",
        timeoutMs: completeTimeoutMs,
      });
    } catch (error) {
      // If the response to a successful attempt was lost, its retry finds no upload.
      const isComplete = refusalOf(error).s3Code === "NoSuchUpload" && await this.#isStored();
      if (!isComplete) throw error;
    }
  }

  /** Never rejects, so that the cause of the failure is what the caller sees. */
  async abort(): Promise<void> {
    const { host } = this.#client;
    const { location } = this.#target;
    // The upload's own signal may be the reason for this.
    const { signal } = new AbortController();
    try {
      await withTimeout(
        { host, ms: abortTimeoutMs, what: "the store", signal },
        (signal) => abortUpload(this.#client, location, this.#uploadId, signal),
      );
    } catch (error) {
      const fields = { path: formatS3Url(location), ...errorFields(error) };
      host.log.warn("Could not abort an upload. Its parts stay in the bucket.", fields);
    }
  }

  async #isStored(): Promise<boolean> {
    const head = await this.#client.send({ ...this.#target, method: "HEAD" }).catch(() => {});
    return head?.headers.get(markHeader) === this.#mark;
  }
}
