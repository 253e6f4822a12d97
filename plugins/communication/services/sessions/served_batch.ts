/** Answers a call that reads several keys of a table. See read_batch.ts. */
import { type AnySchema, parseValue, storedKeyOf } from "../../../../core/mod.ts";
import type { MiddlewareChain } from "../middleware.ts";
import { contextOf, type ContextSource, middlewareCallOf } from "../server/handler_context.ts";
import type { BatchResult } from "./session_wire.ts";

/** The states of one answer. The keys beyond that are read by calls of their own. */
const maxAnswerBytes = 2 * 1024 * 1024;

/** Runs the server's middleware and the handler for each key, as for a call of its own. */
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
  const read = async (key: string): Promise<BatchResult> => {
    if (!mayRead(key)) return null;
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
