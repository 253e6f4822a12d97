/**
 * Answers a table's `get`, of one key or of several, with the stored bytes of its records.
 * read_batch.ts is the caller's side of a batch.
 *
 * In a batch, a key that cannot be read at once, or whose read fails, gets the result `null`. The
 * caller then reads that key again, and so learns the error.
 */
import { type DirectRecord, stateVersionOf, storedKeyOf } from "../../../../core/mod.ts";
import { bytesOfResult, valueOfResult } from "../../../shared/encoding/encoded_result.ts";
import { sendableState } from "../../../shared/encoding/stored_state.ts";
import type { MiddlewareChain } from "../middleware.ts";
import { contextOf, type ContextSource, middlewareCallOf } from "../server/handler_context.ts";
import { encodeBatchResults, type EncodedBatchResult } from "./session_wire.ts";

/** The most bytes of records in one answer. The remaining keys get the result `null`. */
const maxAnswerBytes = 2 * 1024 * 1024;
/** The result for a key that this read does not answer. */
export const notRead = null;

/**
 * Reads a key without the handler, if the call is a table's `get` that takes records as they are
 * stored, and this node's copy can answer at once. No middleware may apply to the call.
 */
export function readStored(call: ContextSource, key: string): EncodedBatchResult {
  if (!takesStoredRecords(call)) return notRead;
  try {
    const found = call.method.admission?.getAtOnce?.(key, false) as DirectRecord | undefined;
    if (found === undefined) return notRead;
    return found.state && sendableState(found.state);
  } catch {
    return notRead; // The handler reports the error.
  }
}

/** True if the caller has this host's state version, and picks the fields of its own schema. */
function takesStoredRecords({ method, sessionCall }: ContextSource): boolean {
  if (method.name !== "get" || sessionCall?.tableCaller?.digest === undefined) return false;
  const { version = 1, stateVersion, transaction, isKeyMarked } = sessionCall;
  const hasSameCode = version <= method.service.version &&
    stateVersion !== undefined && stateVersion === stateVersionOf(method.definition);
  return hasSameCode && transaction === undefined && !isKeyMarked;
}

/** Reads each key as a call of its own would, with the server's middleware. Returns the answer. */
export async function readEach(
  call: ContextSource,
  chain: MiddlewareChain,
  mayRead: (key: string) => boolean,
): Promise<Uint8Array> {
  const { otherKeys, ...singleCall } = call.sessionCall!;
  // The bytes that the answer may still take. The handler's reads subtract from it too.
  const room = { bytes: maxAnswerBytes };
  const hasMiddleware = chain.wraps(call.method.service.name);

  const readByHandler = async (key: string): Promise<EncodedBatchResult> => {
    const context = Object.assign(contextOf(call), { sessionCall: { ...singleCall, key, room } });
    const handle = async () => await call.method.handler(undefined, context);
    try {
      const record = await (hasMiddleware ? runWithMiddleware(call, chain, key, handle) : handle());
      return record === undefined ? undefined : bytesOfResult(record);
    } catch {
      return notRead;
    }
  };

  const results: EncodedBatchResult[] = [];
  const handlers: Promise<unknown>[] = [];
  for (const key of [singleCall.key, ...otherKeys!.map(storedKeyOf)]) {
    const at = results.push(notRead) - 1;
    if (room.bytes < 0 || !mayRead(key)) continue;
    const stored = hasMiddleware ? notRead : readStored(call, key);
    if (stored === notRead) {
      handlers.push(readByHandler(key).then((it) => results[at] = it));
      continue;
    }
    room.bytes -= stored?.length ?? 0;
    if (room.bytes >= 0) results[at] = stored;
  }
  await Promise.all(handlers);
  return encodeBatchResults(results);
}

function runWithMiddleware(
  call: ContextSource,
  chain: MiddlewareChain,
  key: string,
  handle: () => Promise<unknown>,
): Promise<unknown> {
  const middlewareCall = middlewareCallOf(call, { ...call.metadata }, undefined);
  const last = async () => valueOfResult(await handle());
  return chain.run(Object.assign(middlewareCall, { key }), last);
}
