/**
 * Serf's internal queries, which every member answers automatically: ping, name conflict, and the
 * four gossip key operations.
 *
 * Keys are installed, made primary and removed by broadcast, so any holder of a key can change all
 * keys. An unencrypted cluster refuses key operations. The primary key cannot be removed, and a key
 * must be installed before it is used, so no order of messages locks out a member that answered
 * each step.
 */
import { sameBytes } from "../bytes.ts";
import { formatAddress } from "../swim/address.ts";
import { looseUtf8, MsgpackWriter } from "../swim/wire/msgpack.ts";
import { textOf } from "../text.ts";
import { encodeUtf8 } from "../utf8.ts";
import { internalPrefix } from "./queries.ts";
import type {
  Context,
  SerfEvent,
  SerfKeyReply,
  SerfQuery,
  SerfQueryListener,
  SerfQueryRequest,
} from "./context.ts";
import type { Members } from "./members.ts";
import {
  decodeConflictVote,
  decodeKeyRequest,
  decodeKeyResponse,
  encodeConflictVote,
  encodeKeyRequest,
  encodeKeyResponse,
  type KeyResponseMessage,
  serfMessage,
} from "./wire/messages.ts";

const noKeys: KeyResponseMessage = { result: false, message: "", keys: [], primaryKey: "" };

/** Answers an internal query. */
export function answerInternal(context: Context, members: Members, query: SerfQuery): void {
  switch (query.name.slice(internalPrefix.length)) {
    case "ping":
      return; // A ping needs only the acknowledgement.
    case "conflict":
      return answerConflict(context, members, query);
    case "install-key":
      return changeKeys(context, query, "install");
    case "use-key":
      return changeKeys(context, query, "use");
    case "remove-key":
      return changeKeys(context, query, "remove");
    case "list-keys":
      return listKeys(context, query);
  }
  context.counters.unknown++;
}

function answerConflict(context: Context, members: Members, query: SerfQuery): void {
  const name = looseUtf8(query.payload.subarray(0, 255));
  if (name === context.name) return; // The subject of the conflict has no vote.
  query.respond(encodeConflictVote(context.writer, members.get(name)), context.nowMs);
}

function changeKeys(
  context: Context,
  query: SerfQuery,
  operation: "install" | "use" | "remove",
): void {
  const message = change(context, query.payload, operation);
  const response = encodeKeyResponse(context.writer, {
    ...noKeys,
    result: message === undefined,
    message: message ?? "",
  });
  query.respond(response, context.nowMs);
}

/** Applies a key operation. Returns an error message, or undefined on success. */
function change(
  context: Context,
  payload: Uint8Array,
  operation: "install" | "use" | "remove",
): string | undefined {
  const { keyring } = context;
  if (keyring === undefined || keyring.keys.length === 0) {
    return "gossip is not encrypted on this node: there is no keyring to change";
  }
  try {
    if (payload[0] !== serfMessage.keyRequest) return "the request carries no key";
    const key = decodeKeyRequest(payload);
    const before = keyring.keys;
    if (operation === "install") keyring.add(key);
    else if (operation === "use") {
      if (!keyring.use(key)) return "the key is not installed: install it first";
    } else {
      if (sameBytes(before[0]!, key)) {
        return "the primary key cannot be removed: use another one first";
      }
      keyring.remove(key);
    }
    context.emit({ type: "keyring", operation, keys: keyring.keys });
    return undefined;
  } catch (error) {
    return textOf(error);
  }
}

function listKeys(context: Context, query: SerfQuery): void {
  const { keyring, writer, nowMs } = context;
  if (keyring === undefined || keyring.keys.length === 0) {
    const message = "gossip is not encrypted on this node: there are no keys";
    query.respond(encodeKeyResponse(writer, { ...noKeys, message }), nowMs);
    return;
  }
  const keys = keyring.keys.map((key) => key.toBase64());
  const primaryKey = keys[0]!;
  // Responses have a size limit, so list as many keys as fit.
  for (let shown = keys.length; shown >= 0; shown--) {
    const message = shown < keys.length ? `the first ${shown} of ${keys.length} keys` : "";
    const response = { result: true, message, keys: keys.slice(0, shown), primaryKey };
    if (query.respond(encodeKeyResponse(writer, response), nowMs) !== "too_large") return;
  }
}

// Cluster-wide key operations: each is one query, whose responses are aggregated.

/** A gossip key operation. */
export type KeyOperation = "list" | "install" | "use" | "remove";

const names: Readonly<Record<KeyOperation, string>> = {
  list: "list-keys",
  install: "install-key",
  use: "use-key",
  remove: "remove-key",
};

/** The query for an operation. */
export function keyQuery(operation: KeyOperation, key: Uint8Array): SerfQueryRequest {
  return {
    name: internalPrefix + names[operation],
    payload: encodeKeyRequest(new MsgpackWriter(), key),
  };
}

/** Returns a listener that aggregates key responses and passes the result to `done`. */
export function aggregateKeyResponses(done: (reply: SerfKeyReply) => void): SerfQueryListener {
  const failures: Record<string, string> = Object.create(null);
  const keys: Record<string, number> = Object.create(null);
  const primaryKeys: Record<string, number> = Object.create(null);
  let replies = 0;
  return {
    response(from, payload) {
      replies++;
      const response = read(payload);
      if (response === undefined) {
        failures[from] = "a malformed response";
        return;
      }
      if (!response.result) failures[from] = response.message || "refused without a reason";
      for (const key of new Set(response.keys)) keys[key] = (keys[key] ?? 0) + 1;
      const { primaryKey } = response;
      if (primaryKey !== "") primaryKeys[primaryKey] = (primaryKeys[primaryKey] ?? 0) + 1;
    },
    done({ expected }) {
      done({ members: Math.max(expected, replies), replies, failures, keys, primaryKeys });
    },
  };
}

function read(payload: Uint8Array): KeyResponseMessage | undefined {
  if (payload[0] !== serfMessage.keyResponse) return undefined;
  try {
    return decodeKeyResponse(payload);
  } catch {
    return undefined;
  }
}

// Name conflicts: when two nodes share a name, the cluster votes on which of them keeps it.
//
// Every member is asked for the address that it has for the name. The node with the majority keeps
// the name, and the lower address wins a tie. The loser should stop without announcing a leave,
// which would be attributed to the winner. Members answer only nodes that they know, so a node that
// repeatedly gets no response has also lost.

/** Returns the conflict query for a name. */
export function conflictQuery(name: string): SerfQueryRequest {
  return { name: `${internalPrefix}conflict`, payload: encodeUtf8(name) };
}

/** This many consecutive conflict queries without a response count as a lost vote. */
export const maxUnansweredVotes = 3;

/**
 * Returns a listener that counts the votes for `address` against `namesake`, the other node's
 * address, and passes the outcome to `done`.
 */
export function conflictVotes(
  address: string,
  otherAddress: string,
  done: (event: SerfEvent & { type: "conflict_resolved" }) => void,
): SerfQueryListener {
  let votes = 0;
  let forUs = 0;
  return {
    response(_from, payload) {
      if (payload[0] !== serfMessage.conflictResponse) return;
      try {
        const vote = decodeConflictVote(payload);
        votes++;
        if (vote !== undefined && formatVote(vote.ip, vote.port) === address) forUs++;
      } catch {
        // A malformed response is not a vote.
      }
    },
    done() {
      const kept = forUs > votes / 2 || forUs === votes / 2 && address < otherAddress;
      const outcome = votes === 0 ? "undecided" : kept ? "kept" : "lost";
      done({ type: "conflict_resolved", outcome, votes, forUs });
    },
  };
}

function formatVote(ip: Uint8Array, port: number): string | undefined {
  return ip.length === 4 || ip.length === 16 ? formatAddress(ip, port) : undefined;
}
