/** Answers a call that reads several keys of a table. See read_batch.ts. */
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

/** The states of one answer. The keys beyond that are read by calls of their own. */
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
  const room = { bytes: maxAnswerBytes };
  const isWrapped = chain.wraps(method.service.name);
  const isDirect = !isWrapped && takesStoredRecords(call);
  const read = (key: string): BatchResult | Promise<BatchResult> => {
    if (room.bytes < 0 || !mayRead(key)) return null;
    const found = isDirect ? readDirectly(call, key) : undefined;
    if (found === undefined) return readByHandler(key);
    room.bytes -= found.bytes;
    if (room.bytes < 0) return null;
    return found.record === undefined ? [] : [found.record];
  };
  const readByHandler = async (key: string): Promise<BatchResult> => {
    const context = Object.assign(contextOf(call), { sessionCall: { ...first, key, room } });
    const handle = () => method.handler(undefined, context);
    try {
      const result = isWrapped
        ? await chain.run(
          Object.assign(middlewareCallOf(call, { ...call.metadata }, undefined), { key }),
          async () => await handle(),
        )
        : await handle();
      const parsed = await parseValue(output, result);
      if (parsed.issues !== undefined) return null;
      return parsed.value === undefined ? [] : [parsed.value];
    } catch {
      return null;
    }
  };
  return Promise.all([first.key, ...otherKeys!.map(storedKeyOf)].map(read));
}

/** True if the caller has this host's layout, and picks the fields of its own schema. */
function takesStoredRecords({ method, sessionCall }: ContextSource): boolean {
  const { version = 1, stateVersion, tableCaller, isKeyMarked } = sessionCall!;
  const hasSameCode = version <= method.service.version &&
    stateVersion === stateVersionOf(method.definition);
  return hasSameCode && tableCaller?.digest !== undefined && !isKeyMarked;
}

/** Returns undefined if the handler has to answer, as direct_get.ts does for this node's calls. */
function readDirectly({ method }: ContextSource, key: string): DirectRecord | undefined {
  try {
    return method.admission?.getAtOnce?.(key, false) as DirectRecord | undefined;
  } catch {
    return undefined; // The handler reports the error.
  }
}
