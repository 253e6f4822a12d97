/**
 * Tracing support for calls and messages, with or without a tracer.
 *
 * There are three cases:
 * - No tracer and no trace: a call checks two fields and does nothing else.
 * - No tracer, but an incoming trace: its context is propagated, and no span is created.
 * - A tracer: each call has a span at both ends. The client span's context travels in the frame,
 *   and the handler runs inside the server span, so spans that it starts are children of that span.
 */
import type { LiveList, Span, TracedWork, Tracer } from "../../../core/mod.ts";
import type { TraceContext } from "@mycnet/protocols/frame";
import { AsyncLocalStorage } from "node:async_hooks";
import { hasAwaitedMark, runAwaited, withAwaitedMark, withoutAwaitedMark } from "./awaited_work.ts";

/** The tracing of the calls, or of the messages, of one node. */
export class Tracing {
  #tracer: Tracer | undefined;

  /** Uses the first active tracer of a live list, until disposed. */
  follow(tracers: LiveList<Tracer>): AsyncDisposable {
    const look = () => {
      this.#tracer = [...tracers].find(({ active }) => active);
      hasHadTracer ||= this.#tracer !== undefined;
    };
    return tracers.each(() => {
      look();
      return { [Symbol.dispose]: look };
    });
  }

  /** True while spans are made. */
  get active(): boolean {
    return this.#tracer !== undefined;
  }

  /** True if a request with this context can skip {@linkcode Tracing.run}. */
  idle(trace: TraceContext | undefined): boolean {
    return this.#tracer === undefined && trace === undefined && !carries();
  }

  /**
   * Starts a span, or returns undefined if none is recorded. `trace` is the context of the incoming
   * request.
   */
  begin(work: TracedWork, trace?: TraceContext): Span | undefined {
    if (this.#tracer === undefined) return undefined;
    return this.#tracer.begin(work, work.kind === "client" ? carriedTrace() : validTrace(trace));
  }

  /** Returns the context to send with a message: its span's, or else the current one. */
  outgoing(span?: Span): TraceContext | undefined {
    const trace = span?.context ?? this.#tracer?.current() ?? carriedTrace();
    const dropsBaggage = trace?.baggage !== undefined && isFromOutside.getStore();
    return dropsBaggage ? { ...trace, baggage: undefined } : trace;
  }

  /** Returns the trace field of a call or request, whose sender awaits it. See awaited_work.ts. */
  outgoingCall(span: Span | undefined): TraceContext | undefined {
    return withAwaitedMark(this.outgoing(span));
  }

  /** Runs a handler inside its span, or else inside the incoming trace. */
  run(span: Span | undefined, trace: TraceContext | undefined, work: () => void): void {
    if (hasAwaitedMark(trace)) runAwaited(() => this.#runTraced(span, trace, work));
    else this.#runTraced(span, trace, work);
  }

  #runTraced(span: Span | undefined, trace: TraceContext | undefined, work: () => void): void {
    if (span !== undefined) return span.run(work);
    const carry = () => carryTrace(validTrace(trace), work);
    if (this.#tracer === undefined) carry();
    else this.#tracer.apart(carry);
  }
}

/** The context, unless it names no trace. */
function validTrace(trace: TraceContext | undefined): TraceContext | undefined {
  return trace !== undefined && isTraced(trace) ? withoutAwaitedMark(trace) : undefined;
}

// The code below propagates trace context without a tracer.
//
// A node that records no spans still passes a call's context on to the calls that its handler
// makes, so that one node without a tracer does not split a trace. The context is kept in
// AsyncLocalStorage. Until the first trace arrives, the only cost is one boolean check.

const storage = new AsyncLocalStorage<TraceContext | undefined>();
/** True once any trace has been propagated. Only an optimization. */
let used = false;

/** Runs `work` as part of a trace. If `trace` is undefined, it runs outside any enclosing trace. */
export function carryTrace<T>(trace: TraceContext | undefined, work: () => T): T {
  if (trace === undefined && !used) return work();
  used = true;
  return storage.run(trace, work);
}

/** True within a gateway's request, whose baggage the HTTP server may have made the active one. */
const isFromOutside = new AsyncLocalStorage<boolean>();
/** Without a tracer there is no active baggage. Only an optimization. */
let hasHadTracer = false;

/**
 * Runs a gateway's request as part of the client's trace. Its calls carry no baggage, because
 * services may trust what they find there.
 */
export function carryOutsideTrace<T>(
  { traceparent, tracestate }: {
    traceparent?: string | undefined;
    tracestate?: string | undefined;
  },
  work: () => T,
): T {
  const parent = traceparent ? parseTraceparent(traceparent) : undefined;
  const trace = parent && tracestate ? { ...parent, state: tracestate } : parent;
  if (!hasHadTracer) return carryTrace(trace, work);
  return isFromOutside.run(true, () => carryTrace(trace, work));
}

/** False if this process has never propagated a trace. */
export function carries(): boolean {
  return used;
}

/** Returns the current propagated trace, if any. */
export function carriedTrace(): TraceContext | undefined {
  return used ? storage.getStore() : undefined;
}

// The code below handles the `traceparent` header (W3C Trace Context, section 3.2), which is
// `version-traceid-parentid-flags` in lower-case hexadecimal.
//
// Version 00 has no more fields. In a later version, extra fields are ignored and the rest is read
// as version 00, as section 3.2.4 requires. Version ff and all-zero ids are invalid. An invalid
// header is ignored: it loses a trace, but never fails a request.

const shape = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/;
const noTrace = "0".repeat(32);
const noSpan = "0".repeat(16);

/** Reads a header; undefined for one that is missing or malformed. */
export function parseTraceparent(header: string | null | undefined): TraceContext | undefined {
  const match = shape.exec(header ?? "");
  if (match === null) return undefined;
  const [, version, traceId, spanId, flags, rest] = match;
  if (version === "ff" || (version === "00" && rest !== undefined)) return undefined;
  return traceContextOf(traceId!, spanId!, parseInt(flags!, 16));
}

/** Writes a header of version 00. Flags that it does not define are not passed on. */
export function formatTraceparent({ traceId, spanId, flags }: TraceContext): string {
  const known = (flags & definedFlags).toString(16).padStart(2, "0");
  return `00-${traceId.toHex()}-${spanId.toHex()}-${known}`;
}

/** `sampled`, and `random` of level 2. */
const definedFlags = 0x03;

/**
 * Builds a context from hexadecimal ids. Returns undefined for an all-zero id, which means no
 * trace.
 */
export function traceContextOf(
  traceId: string,
  spanId: string,
  flags: number,
): TraceContext | undefined {
  if (traceId === noTrace || spanId === noSpan) return undefined;
  return { traceId: Uint8Array.fromHex(traceId), spanId: Uint8Array.fromHex(spanId), flags };
}

/** True for a context that names a trace and a span. */
export function isTraced({ traceId, spanId }: TraceContext): boolean {
  return traceId.some((it) => it !== 0) && spanId.some((it) => it !== 0);
}
