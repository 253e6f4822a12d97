/** Seed files in an S3 bucket. */
import { codeOf, jsonOr, readTextStream, withTimeout } from "../../../core/mod.ts";
import {
  responseTimeoutMs,
  S3Client,
  type S3Options,
  type S3Request,
} from "../../shared/backup/s3/client.ts";
import { refusalOf } from "../../shared/backup/s3/errors.ts";
import { parseS3Url } from "../../shared/backup/s3/location.ts";
import { maxAnswerBytes } from "../../shared/http/client.ts";
import type { RecordCipher } from "../../shared/storage/record_cipher.ts";
import { objectStorage, type SeedStorage, timeoutMs } from "./storage.ts";

/** Stores the files in a bucket. It sends no request yet. @throws `config_invalid`. */
export async function bucketStorage(
  url: string,
  options: S3Options,
  cipher: RecordCipher,
): Promise<SeedStorage> {
  const { bucket, key } = parseS3Url(url);
  const client = await S3Client.open(options);
  return objectStorage(url, {
    async get(suffix, signal) {
      const location = { bucket, key: key + suffix };
      try {
        const text = await sendOnce(client, { action: "read", method: "GET", location, signal });
        return { value: jsonOr(text, null) };
      } catch (error) {
        // Wrong keys and a missing bucket have these statuses too, with other codes.
        const { status, s3Code } = refusalOf(error);
        if (status === 403 && (s3Code ?? "AccessDenied") === "AccessDenied") return 403;
        if (status === 404 && s3Code !== "NoSuchBucket") return 404;
        if (codeOf(error) === "too_large") return { value: null };
        throw error;
      }
    },
    async put(suffix, value, conditions, signal) {
      try {
        await sendOnce(client, {
          action: "write",
          method: "PUT",
          location: { bucket, key: key + suffix },
          headers: {
            "content-type": "application/json",
            ...client.encryptionHeaders,
            ...conditions,
          },
          body: new TextEncoder().encode(JSON.stringify(value)),
          signal,
        });
        return undefined;
      } catch (error) {
        const { status } = refusalOf(error);
        if (status === 412 || status === 501) return status;
        throw error;
      }
    },
  }, cipher);
}

/** Returns the response's text. It does not retry, because the next exchange does. */
function sendOnce(client: S3Client, request: S3Request): Promise<string> {
  const what = `the bucket ${request.location.bucket}`;
  const limit = { host: client.host, ms: timeoutMs, what, signal: request.signal };
  const read = async (signal: AbortSignal): Promise<string> => {
    const { body } = await client.start({ ...request, signal });
    if (body === null) return "";
    return await readTextStream(body, "the seed file", { maxBytes: maxAnswerBytes, lossy: true });
  };
  return withTimeout(
    limit,
    (signal) => client.within({ ...request, signal }, responseTimeoutMs, read),
  );
}
