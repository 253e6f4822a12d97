/** Turns a store's refusal into an error with a remedy, and tells which errors are worth a retry. */
import { shorten } from "@mycnet/protocols/text";
import { codeOf, type ErrorCode, MycnetError } from "../../../../core/mod.ts";
import { type Credentials, withoutCredentials } from "./credentials.ts";
import { xmlText } from "./xml.ts";

/** These may come with the status 200, 400 or 409, and still succeed on a retry. */
const transientCodes = new Set([
  "BadDigest",
  "IncompleteBody",
  "InternalError",
  "OperationAborted",
  "RequestTimeout",
  "ServiceUnavailable",
  "SlowDown",
  "XAmzContentSHA256Mismatch",
]);

const checkKeys = "Check the access key id, the secret key and the session token.";
const checkRegion = "Set AWS_REGION or s3.region to the bucket's region, and check the endpoint.";
const remedies = new Map([
  ["AccessDenied", "Check the keys, and that their policy allows this on the bucket and prefix."],
  ["AuthorizationHeaderMalformed", checkRegion],
  ["ExpiredToken", "Renew the temporary keys and their session token."],
  ["InvalidAccessKeyId", checkKeys],
  ["InvalidObjectState", "The object is archived. Restore it in the store first."],
  ["InvalidToken", checkKeys],
  ["NoSuchBucket", "Create the bucket, or check its name and the endpoint."],
  ["NoSuchKey", "`mycnet backup list s3://bucket/prefix` shows the backups."],
  ["NoSuchUpload", "Someone has aborted the upload. Take the backup again."],
  ["PreconditionFailed", "The object was replaced while it was read. Run the command again."],
  ["RequestTimeTooSkewed", "Set this machine's clock."],
  ["SignatureDoesNotMatch", checkKeys],
]);

/** The remedy for a store that does not answer, or fails. */
export const checkStore = "Check the endpoint, and that the store is running and reachable.";

/** The `details` of the error for a refused request. */
export interface Refusal {
  readonly status: number;
  /** S3's error code, such as `NoSuchKey`. */
  readonly s3Code: string | undefined;
}

/** Returns the error for a response. Of its body, only the code and the message are used. */
export function refusalError(
  what: string,
  { status, headers }: Response,
  body: string,
  credentials: Credentials,
): MycnetError {
  const s3Code = xmlText(body, "Code")?.match(/^\w{1,64}$/)?.[0];
  const said = [s3Code, xmlText(body, "Message")].filter(Boolean).join(": ");
  const reason = shorten(withoutCredentials(said, credentials).replace(/\p{Cc}+/gu, " "), 300);
  const code = errorCodeOf({ status, s3Code });
  let remedy = remedies.get(s3Code ?? "") ?? checkStore;
  if (status >= 300 && status < 400) {
    const region = headers.get("x-amz-bucket-region")?.match(/^[\w-]{1,64}$/)?.[0];
    remedy = region === undefined ? checkRegion : `Set AWS_REGION or s3.region to ${region}.`;
  }
  const message = `${what} answered ${status} ${reason}`.trimEnd();
  return new MycnetError(code, message, { remedy, details: { status, s3Code } });
}

/** Returns what the store has answered, if the error is its refusal. */
export function refusalOf(error: unknown): Partial<Refusal> {
  return Object(Object(error).details);
}

/** True if the same request may succeed later. */
export function isTransient(error: unknown): boolean {
  return codeOf(error) === "unavailable" || codeOf(error) === "timeout";
}

function errorCodeOf({ status, s3Code = "" }: Refusal): ErrorCode {
  const isServerFault = status >= 500 && status !== 501;
  if (isServerFault || status === 408 || status === 429 || transientCodes.has(s3Code)) {
    return "unavailable";
  }
  if (status === 401 || status === 403) return "permission_denied";
  if (status === 404) return "not_found";
  return status === 409 || status === 412 ? "conflict" : "invalid_argument";
}
