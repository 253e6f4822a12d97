/**
 * Answers a call that reads several keys of a table. read_batch.ts is the caller's side.
 *
 * A key that cannot be read at once, or whose read fails, gets the result `null`. The caller then
 * reads that key again, and so learns the error.
 */
import {
  type AnySchema,
  type DirectRecord,
  parseValue,
  stateVersionOf,
  storedKeyOf,
} from "../../../../core/mod.ts";
import type { MiddlewareChain } from "../middleware.ts";
import { contextOf, type ContextSource, middlewareCallOf } from "../server/handler_context.ts";
import type { BatchResult } from "./session_wire.ts";

/** The most bytes of records in one answer. The remaining keys get the result `null`. */
const maxAnswerBytes = 2 * 1024 * 1024;

/** Reads each key as a call of its own would, with the server's middleware. */
export function readEach(
  call: ContextSource,
  chain: MiddlewareChain,
  output: AnySchema,
  mayRead: (key: string) => boolean,
): Promise<BatchResult[]> {
  const { method } = call;
  const { otherKeys, ...first } = call.sessionCall!;
  // The bytes that the answer may still take. The handler's reads subtract from it too.
  const room = { bytes: maxAnswerBytes };
  const isWrapped = chain.wraps(method.service.name);
  const isDirect = !isWrapped && takesStoredRecords(call);
  const read = (key: string): BatchResult | Promise<BatchResult> => {
    if (room.bytes < 0 || !mayRead(key)) return null;
    const found = isDirect ? readDirectly(call, key) : undefined;
    if (found === undefined) return readByHandler(key);
    room.bytes -= found.bytes;
    if (room.bytes < 0) return null;
    return resultOf(found.record);
  };
  const readByHandler = async (key: string): Promise<BatchResult> => {
    const context = Object.assign(contextOf(call), { sessionCall: { ...first, key, room } });
    const handle = () => method.handler(undefined, context);
    try {
      const result = await (isWrapped ? runWithMiddleware(call, chain, key, handle) : handle());
      const parsed = await parseValue(output, result);
      if (parsed.issues !== undefined) return null;
      return resultOf(parsed.value);
    } catch {
      return null;
    }
  };
  return Promise.all([first.key, ...otherKeys!.map(storedKeyOf)].map(read));
}

function runWithMiddleware(
  call: ContextSource,
  chain: MiddlewareChain,
  key: string,
  handle: () => unknown,
): Promise<unknown> {
  const middlewareCall = middlewareCallOf(call, { ...call.metadata }, undefined);
  return chain.run(Object.assign(middlewareCall, { key }), async () => await handle());
}

/** A list, so that a key without a record differs from one that was not read. */
function resultOf(record: unknown): BatchResult {
  return record === undefined ? [] : [record];
}

/**
 * True if stored records may be sent unparsed: the caller has this host's state version, and picks
 * the fields of its own schema.
 */
function takesStoredRecords({ method, sessionCall }: ContextSource): boolean {
  const { version = 1, stateVersion, tableCaller, isKeyMarked } = sessionCall!;
  const hasSameCode = version <= method.service.version &&
    stateVersion === stateVersionOf(method.definition);
  const callerHasSchema = tableCaller?.digest !== undefined;
  return hasSameCode && callerHasSchema && !isKeyMarked;
}

/** Reads a key without running the handler. Returns undefined if the handler is needed. */
function readDirectly({ method }: ContextSource, key: string): DirectRecord | undefined {
  try {
    return method.admission?.getAtOnce?.(key, false) as DirectRecord | undefined;
  } catch {
    return undefined; // The handler reports the error.
  }
}
