/** The errors of `high` messages that their receiver does not handle. */
import { MycnetError } from "../../../../core/mod.ts";

const rejections = [
  "unhandled",
  "invalid",
  "refused",
  "stale",
  "expired",
  "busy",
  "unable",
] as const;

/** The kind of a notice that rejects one message for good. */
export type Rejection = (typeof rejections)[number];

export function isRejection(kind: unknown): kind is Rejection {
  return rejections.includes(kind as Rejection);
}

/** Returns the error for the sender of a message to `node`. */
export function rejectionError(node: string, why: Rejection): MycnetError {
  switch (why) {
    case "unhandled":
      return new MycnetError("unhandled", `node "${node}" has no handler for the message`);
    case "invalid":
      return new MycnetError("invalid_argument", `node "${node}" rejected the message as invalid`, {
        remedy:
          `See the log of node "${node}" for details, and check that both nodes use the same ` +
          "message definition.",
      });
    case "refused":
      return new MycnetError(
        "permission_denied",
        `the policy of node "${node}" does not allow this node to send messages of that class`,
        { remedy: `Allow it in plugins.policy.allow on node "${node}".` },
      );
    case "stale":
      return new MycnetError(
        "lease_lost",
        `node "${node}" rejected the message's stale fencing token`,
      );
    case "unable":
      return new MycnetError(
        "unavailable",
        `node "${node}" could not check the message's fencing token, and did not handle it`,
      );
    case "busy":
      return new MycnetError(
        "undelivered",
        `node "${node}" had no room for the message at any attempt, and did not handle it`,
      );
    case "expired":
      return new MycnetError(
        "deadline_exceeded",
        `the message's ttl passed before it reached node "${node}"`,
      );
  }
}
