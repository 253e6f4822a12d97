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
  type SessionCall,
  stateVersionOf,
  storedKeyOf,
} from "../../../../core/mod.ts";
import type { MiddlewareChain } from "../middleware.ts";
import { contextOf, type ContextSource, middlewareCallOf } from "../server/handler_context.ts";
import type { BatchResult } from "./session_wire.ts";

/** The most bytes of records in one answer. The remaining keys get the result `null`. */
const maxAnswerBytes = 2 * 1024 * 1024;
/** The result for a key that the caller has to read again. */
const notRead = null;

/** Reads each key as a call of its own would, with the server's middleware. */
export function readEach(
  call: ContextSource,
  chain: MiddlewareChain,
  output: AnySchema,
  mayRead: (key: string) => boolean,
): Promise<BatchResult[]> {
  const { otherKeys, ...singleCall } = call.sessionCall!;
  const room = { bytes: maxAnswerBytes };
  const middleware = chain.wraps(call.method.service.name) ? chain : undefined;
  const batch: Batch = { call, singleCall, middleware, output, room };
  const maySkipHandler = middleware === undefined && takesStoredRecords(call);
  const keys = [singleCall.key, ...otherKeys!.map(storedKeyOf)];
  return Promise.all(keys.map((key) => {
    if (room.bytes < 0 || !mayRead(key)) return notRead;
    const stored = maySkipHandler ? readDirectly(call, key) : undefined;
    if (stored === undefined) return readByHandler(batch, key);
    room.bytes -= stored.bytes;
    return room.bytes < 0 ? notRead : resultOf(stored.record);
  }));
}

/** What the reads of one call share. */
interface Batch {
  readonly call: ContextSource;
  /** The call's session fields, without its other keys. */
  readonly singleCall: SessionCall;
  /** Undefined if no middleware applies to the table. */
  readonly middleware: MiddlewareChain | undefined;
  readonly output: AnySchema;
  /** The bytes that the answer may still take. The handler's reads subtract from it too. */
  readonly room: { bytes: number };
}

async function readByHandler(batch: Batch, key: string): Promise<BatchResult> {
  const { call, singleCall, middleware, output, room } = batch;
  const context = Object.assign(contextOf(call), { sessionCall: { ...singleCall, key, room } });
  const handle = () => call.method.handler(undefined, context);
  try {
    const record = await (middleware ? runWithMiddleware(call, middleware, key, handle) : handle());
    const parsed = await parseValue(output, record);
    return parsed.issues === undefined ? resultOf(parsed.value) : notRead;
  } catch {
    return notRead;
  }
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
