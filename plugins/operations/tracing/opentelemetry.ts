/**
 * The `tracing` plugin, which records OpenTelemetry spans for calls and messages.
 *
 * It runs by default, but does nothing, and does not load @opentelemetry/api, unless the process
 * has a tracer when the node starts. `OTEL_DENO=true` makes Deno register one that exports by OTLP,
 * or a program registers its own SDK. `"tracing": false` switches spans off in both cases.
 *
 * A call has a client span and a server span, with attributes from the RPC semantic conventions.
 * The trace context is sent in a field of the frame, not in metadata, with its `tracestate` and the
 * active baggage.
 *
 * The process's sampler decides about every span (OTEL_TRACES_SAMPLER, or the SDK's sampler), also
 * under a parent that was not sampled.
 */
import type { Attributes, Context, Span as ApiSpan, SpanContext } from "@opentelemetry/api";
import {
  definePlugin,
  emptyConfig,
  type Plugin,
  readEnvIfGranted,
  runtimeVersion,
  settings,
  type Span,
  type TracedWork,
  type Tracer,
  tracer,
} from "../../../core/mod.ts";
import { traceContextOf } from "../../shared/calls/tracing.ts";
import { formatBaggage, formatTraceState, parseBaggage } from "./headers.ts";

type Api = typeof import("@opentelemetry/api");
type TraceContext = Span["context"];

/** The global key under which every copy of the 1.x API stores its registrations. */
const registry = Symbol.for("opentelemetry.js.api.1");

/** True if a tracer was registered for this process. */
function hasTracer(): boolean {
  const registered = (globalThis as { [registry]?: { readonly trace?: unknown } })[registry];
  return registered?.trace !== undefined;
}

/** The tracer of a process in which none is registered. */
const inactive: Tracer = {
  active: false,
  begin() {
    throw new TypeError("this tracer is not active");
  },
  apart: (work) => work(),
  current: () => undefined,
};

/** Returns what a frame carries of a span, and of the baggage of the context that it runs in. */
function toTraceContext(api: Api, span: SpanContext, under: Context): TraceContext | undefined {
  const ids = traceContextOf(span.traceId, span.spanId, span.traceFlags);
  const state = formatTraceState(span.traceState);
  const baggage = formatBaggage(api.propagation.getBaggage(under));
  return ids && (state ?? baggage) !== undefined ? { ...ids, state, baggage } : ids;
}

/** Returns a context whose span and baggage are those of another process. */
function withRemoteParent(api: Api, under: Context, parent: TraceContext | undefined): Context {
  if (parent === undefined) return under;
  const { propagation, trace } = api;
  const traced = trace.setSpanContext(under, {
    traceId: parent.traceId.toHex(),
    spanId: parent.spanId.toHex(),
    traceFlags: parent.flags,
    isRemote: true,
    ...parent.state !== undefined && { traceState: api.createTraceState(parent.state) },
  });
  if (parent.baggage === undefined) return traced;
  return propagation.setBaggage(traced, propagation.createBaggage(parseBaggage(parent.baggage)));
}

/** Which RPC semantic conventions spans follow. In the stable ones, `rpc.method` includes the service. */
interface RpcConventions {
  readonly hasOldNames: boolean;
  readonly hasQualifiedMethod: boolean;
}

function rpcConventions(): RpcConventions {
  const optIn = readEnvIfGranted("OTEL_SEMCONV_STABILITY_OPT_IN") ?? "";
  const values = optIn.toLowerCase().split(",").map((it) => it.trim());
  const [stable, both] = [values.includes("rpc"), values.includes("rpc/dup")];
  return { hasOldNames: both || !stable, hasQualifiedMethod: both || stable };
}

function attributesOf(
  { kind, service, method, destination = method, peer }: TracedWork,
  node: string,
  rpc: RpcConventions,
): Attributes {
  const ends = { "mycnet.node.id": node, ...(peer !== undefined && { "mycnet.peer.id": peer }) };
  if (kind === "consumer") {
    return {
      "messaging.system": "mycnet",
      "messaging.operation.name": "process",
      "messaging.operation.type": "process",
      "messaging.destination.name": destination,
      ...ends,
    };
  }
  const attributes: Attributes = {
    "rpc.system.name": "mycnet",
    "rpc.method": rpc.hasQualifiedMethod ? `${service}/${method}` : method,
    ...ends,
  };
  if (rpc.hasOldNames) {
    attributes["rpc.system"] = "mycnet";
    attributes["rpc.service"] = service;
  }
  return attributes;
}

/** Implements {@linkcode Tracer} with the OpenTelemetry API. */
function tracerOf(api: Api, node: string): Tracer {
  const { context, ROOT_CONTEXT, SpanKind, trace } = api;
  const tracer = trace.getTracer("mycnet", runtimeVersion);
  const conventions = rpcConventions();
  const kinds = { client: SpanKind.CLIENT, server: SpanKind.SERVER, consumer: SpanKind.CONSUMER };

  const parentOf = (kind: TracedWork["kind"], parent: TraceContext | undefined): Context => {
    if (kind !== "client") return withRemoteParent(api, ROOT_CONTEXT, parent);
    const here = context.active();
    return trace.getSpanContext(here) === undefined ? withRemoteParent(api, here, parent) : here;
  };

  return {
    active: true,
    begin(work, parent) {
      const { kind, service, method, destination = method } = work;
      const under = parentOf(kind, parent);
      const name = kind === "consumer" ? `process ${destination}` : `${service}/${method}`;
      // A sampler sees only the attributes that a span starts with.
      const attributes = attributesOf(work, node, conventions);
      const span = tracer.startSpan(name, { kind: kinds[kind], attributes }, under);
      return new OtelSpan(api, span, under, parent, kind !== "consumer");
    },
    apart: (work) => context.with(ROOT_CONTEXT, work),
    current() {
      const here = trace.getSpanContext(context.active());
      return here === undefined ? undefined : toTraceContext(api, here, context.active());
    },
  };
}

/** The all-zero context, sent when there is no valid one. */
const emptyContext: TraceContext = {
  traceId: new Uint8Array(16),
  spanId: new Uint8Array(8),
  flags: 0,
};

/** Adapts an OpenTelemetry span to {@linkcode Span}. */
class OtelSpan implements Span {
  readonly #api: Api;
  readonly #span: ApiSpan;
  readonly #parentContext: Context;
  readonly context: TraceContext;
  /** A sampler may have a span recorded without marking it as sampled. */
  readonly #isRecording: boolean;
  readonly #isRpc: boolean;
  #ended = false;

  constructor(
    api: Api,
    span: ApiSpan,
    under: Context,
    parent: TraceContext | undefined,
    isRpc: boolean,
  ) {
    this.#api = api;
    this.#isRpc = isRpc;
    this.#span = span;
    this.#parentContext = under;
    this.context = toTraceContext(api, span.spanContext(), under) ?? parent ?? emptyContext;
    this.#isRecording = span.isRecording();
  }

  event(name: string, fields?: Attributes): void {
    if (this.#isRecording && !this.#ended) this.#span.addEvent(name, fields);
  }

  set(fields: Attributes): void {
    if (this.#isRecording && !this.#ended) this.#span.setAttributes(fields);
  }

  run(work: () => void): void {
    const { context, trace } = this.#api;
    context.with(trace.setSpan(this.#parentContext, this.#span), work);
  }

  end(failure?: { readonly code: string; readonly message: string }): void {
    if (this.#ended) return;
    this.#ended = true;
    if (this.#isRpc && this.#isRecording) {
      this.#span.setAttribute("rpc.status_code", failure?.code ?? "ok");
    }
    if (failure !== undefined && this.#isRecording) {
      const { code, message } = failure;
      this.#span.setAttribute("error.type", code);
      this.#span.recordException({ name: code, message });
      this.#span.setStatus({ code: this.#api.SpanStatusCode.ERROR, message });
    }
    this.#span.end();
  }
}

/** Records OpenTelemetry spans. It has no options: the process's tracer decides where spans go. */
const plugin: Plugin<Tracer> = definePlugin({
  name: "tracing",
  summary: "Records spans for calls and messages if the process has an OpenTelemetry tracer.",
  provides: tracer,
  needs: { settings },
  config: emptyConfig,
  async setup({ needs, host }): Promise<Tracer> {
    if (!hasTracer()) return inactive;
    const made = tracerOf(await import("@opentelemetry/api"), needs.settings.id);
    host.log.info("Tracing enabled");
    return made;
  },
});

export default plugin;
