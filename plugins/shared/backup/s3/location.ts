/** `s3://bucket/key`. As in the AWS CLI, the key is taken as written, without percent-decoding. */
import { MycnetError } from "../../../../core/mod.ts";

const scheme = "s3://";

/** An object, or a prefix of objects. */
export interface S3Location {
  readonly bucket: string;
  /** Empty for the whole bucket. */
  readonly key: string;
}

/** True if the text names a place in S3, and not a file or folder. */
export function isS3Url(text: string): boolean {
  return text.toLowerCase().startsWith(scheme);
}

/** @throws `invalid_argument`. The error does not quote the text, which may hold credentials. */
export function parseS3Url(text: string): S3Location {
  const [bucket, ...segments] = text.slice(scheme.length).split("/");
  const key = segments.join("/");
  if (!/^[a-z0-9][\w.-]{1,253}[a-z0-9]$/i.test(bucket)) {
    throw invalid("has no valid bucket name: write s3://bucket/prefix, without a host or keys");
  }
  // `fetch` would resolve these segments, and so reach another object or bucket.
  if (segments.some((it) => it === "." || it === "..")) {
    throw invalid('has a "." or ".." segment: remove it');
  }
  if (/\p{Cc}/u.test(key) || !key.isWellFormed()) {
    throw invalid("has a control character or a lone surrogate: remove it");
  }
  return { bucket, key };
}

/** The inverse of {@linkcode parseS3Url}. */
export function formatS3Url({ bucket, key }: S3Location): string {
  return `${scheme}${bucket}/${key}`;
}

/** Returns the location of `name` in a prefix, which is treated as a folder. */
export function inPrefix({ bucket, key }: S3Location, name: string): S3Location {
  const separator = key === "" || key.endsWith("/") ? "" : "/";
  return { bucket, key: `${key}${separator}${name}` };
}

function invalid(problem: string): MycnetError {
  return new MycnetError("invalid_argument", `the S3 URL ${problem}`);
}
