/**
 * Marks the work that the handler of an ephemeral node's guaranteed message awaits.
 *
 * That node's later messages queue behind the one in its handler. If the handler calls back, through
 * any chain of calls and requests, and that code waited for such a later message, neither would end.
 *
 * The mark travels as a flag in the trace field, which every call and request has. Without a trace
 * the ids are zero.
 */
import type { TraceContext } from "@mycnet/protocols/frame";
import { type ContextVariable, contextVariable } from "../../../core/mod.ts";

/** A bit that W3C Trace Context does not define. */
const awaitedFlag = 0x80;
const noTrace: TraceContext = { traceId: new Uint8Array(16), spanId: new Uint8Array(8), flags: 0 };

/** The handler that awaits the running code. */
interface Awaiter {
  readonly over: boolean;
}

const awaiter: ContextVariable<Awaiter> = contextVariable();
/** A handler on another node, whose end this node does not see. */
const remoteAwaiter: Awaiter = { over: false };

/** Runs `work` as awaited, until `by` is over. */
export function runAwaited<T>(work: () => T, by: Awaiter = remoteAwaiter): T {
  return awaiter.run(by, work);
}

/** True if the handler of an ephemeral node's guaranteed message may await the running code. */
export function isAwaitedWork(): boolean {
  return awaiter.getStore()?.over === false;
}

/** True if the trace field of an incoming call has the mark. */
export function hasAwaitedMark(trace: TraceContext | undefined): boolean {
  return trace !== undefined && (trace.flags & awaitedFlag) !== 0;
}

/** Returns the trace field for a call, which has the mark only if the running code is awaited. */
export function withAwaitedMark(trace: TraceContext | undefined): TraceContext | undefined {
  if (!isAwaitedWork()) return trace && withoutAwaitedMark(trace);
  const context = trace ?? noTrace;
  return { ...context, flags: context.flags | awaitedFlag };
}

/** Returns the context as a tracer knows it. */
export function withoutAwaitedMark(trace: TraceContext): TraceContext {
  return hasAwaitedMark(trace) ? { ...trace, flags: trace.flags & ~awaitedFlag } : trace;
}
