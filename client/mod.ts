/**
 * A typed client for the services of a mycnet cluster, for any runtime that has `fetch`.
 *
 * The client uses only the types of a service definition, not its code. It learns from the response
 * whether a method streams, and asks the gateway whether it is idempotent only after a call fails.
 *
 * Transient failures are retried with jittered backoff if no handler ran or the method is
 * idempotent. With several gateways, the next one is tried immediately. Uploads from an async
 * source are not retried. Subscriptions and endless, idempotent streams resume. Any other
 * interrupted stream fails; it never appears to have ended normally.
 * @module
 */
import { Call, checkOptions, randomKey, StreamAnswer } from "./call.ts";
import { CallError } from "./error.ts";
import { FirstUser } from "./first_user.ts";
import { Gateways } from "./gateways.ts";
import { addJob, jobResult, type QueueCall } from "./jobs.ts";
import { ResumingStream } from "./resume.ts";
import { type RunCall, runReply, runResult } from "./runs.ts";
import { topicValues } from "./topics.ts";
import type {
  CallOptions,
  Client,
  ClientOptions,
  DeclaredError,
  DownloadOptions,
  Queue,
  QueueClient,
  RunClient,
  Service,
  SessionClient,
  SessionType,
  Topic,
  TopicClient,
  Workflow,
} from "./types.ts";
import { isUpload, type Upload } from "./wire.ts";

export { CallError };
export type * from "./types.ts";

/** Checks for an error that the service declares. `errorName` then narrows the type of `data`. */
export function isServiceError<D extends Service>(
  error: unknown,
): error is CallError & DeclaredError<D> {
  return error instanceof CallError && error.errorName !== undefined;
}

/**
 * Creates a client for the service at a URL, or at several URLs for failover. Failed calls throw a
 * {@linkcode CallError}.
 *
 * ```ts ignore
 * import type { greeter } from "./service.ts";
 *
 * const { hello } = client<typeof greeter>("https://api.example/services/greeter");
 * console.log(await hello("Ada"));
 * ```
 */
export function client<D extends Service>(
  url: string | URL | readonly (string | URL)[],
  options: ClientOptions = {},
): Client<D> {
  checkOptions("client", options);
  const gateways = new Gateways([url].flat());
  return withMethods((name) => (input: unknown, second?: object, third?: object) => {
    const upload = isUpload(second) ? second : undefined;
    const own: CallOptions & Partial<DownloadOptions> = (upload ? third : second) ?? {};
    const all = merged(options, own);
    const call = new Call(gateways, name, all);
    call.firstUser = new FirstUser();
    const answer = call.make(input, upload as Upload | undefined, own);
    if (!own.as) return resultOrStream(call, answer, all);
    return (answer as Promise<Response>).then<unknown>((it) =>
      own.as === "blob" ? blobOf(it) : it.body
    );
  });
}

/**
 * Creates a function that returns the client of one session. A failed call is retried under one
 * idempotency key, at any of the URLs, and a subscription reconnects and resumes.
 *
 * ```ts ignore
 * import type { account } from "./account.ts";
 *
 * const session = sessions<typeof account>("https://api.example/services/account");
 * console.log(await session("ada").add(10));
 * ```
 */
export function sessions<D extends SessionType>(
  url: string | URL | readonly (string | URL)[],
  options: ClientOptions = {},
): (key: string) => SessionClient<D> {
  checkOptions("sessions", options);
  const gateways = new Gateways([url].flat());
  return (key) =>
    withMethods((name) => (input?: object, own: CallOptions = {}) => {
      const all = merged(options, own);
      if (name === "subscribe") {
        return {
          [Symbol.asyncIterator]: () => openStream(gateways, name, input, options, own, key),
        };
      }
      const call = sessionCall(gateways, key, name, all, own);
      const answer = call.make(input, undefined, own);
      // A table's `watch` streams, but a method of its own may have that name.
      return name === "watch" ? resultOrStream(call, answer, all) : answer;
    });
}

/**
 * Creates a function that returns the client of one run of a workflow. A failed call is retried as
 * that of a session is, so a signal arrives once.
 *
 * ```ts ignore
 * import type { checkout } from "./checkout.ts";
 *
 * const run = workflows<typeof checkout>("https://api.example/services/checkout")("order-1");
 * await run.start({ cents: 500 });
 * console.log(await run.result());
 * ```
 */
export function workflows<D extends Workflow>(
  url: string | URL | readonly (string | URL)[],
  options: ClientOptions = {},
): (id: string) => RunClient<D> {
  checkOptions("workflows", options);
  const gateways = new Gateways([url].flat());
  // All versions of a workflow are version 1 of its session type.
  const { version, ...common } = options;
  return (id) => {
    const call = (name: string, input: object, own: CallOptions = {}): Promise<unknown> =>
      sessionCall(gateways, id, name, merged(common, own), own).make(input, undefined, own);
    const waiting = (own: CallOptions): RunCall => ({
      gateways,
      id,
      options: merged(common, own),
      own,
    });
    const run: RunClient<D> = {
      start: async (input, own) => ({
        ...run,
        ...await call("start", { input, version }, own) as { duplicate: boolean },
      }),
      signal: async (name, value, own) => void await call("signal", { name, value }, own),
      result: (own = {}) => runResult(waiting(own)) as never,
      request: (name, value, own = {}) =>
        runReply(waiting(own), name, () => call("request", { name, value }, own)) as never,
      getStatus: async (own) => (await call("getStatus", {}, own) as { status: never }).status,
      subscribe: ({ after = 0, ...own } = {}) => ({
        [Symbol.asyncIterator]: () =>
          openStream(gateways, "subscribe", { after }, common, own, id) as never,
      }),
    };
    return run;
  };
}

/**
 * Creates the client of a published queue. A failed `add` is retried under one job id, at any of the
 * URLs, so the job is added once.
 *
 * ```ts ignore
 * import type { emails } from "./emails.ts";
 *
 * const { add, result } = queue<typeof emails>("https://api.example/services/emails");
 * console.log(await result((await add({ to: "ada@example.com" })).id));
 * ```
 */
export function queue<D extends Queue>(
  url: string | URL | readonly (string | URL)[],
  options: ClientOptions = {},
): QueueClient<D> {
  checkOptions("queue", options);
  const gateways = new Gateways([url].flat());
  const callOf = (own: CallOptions): QueueCall => ({
    gateways,
    options: merged(options, own),
    own,
  });
  return {
    add: (input, { id, key, delay, priority, ...own } = {}) =>
      addJob(callOf(own), input, { id, key, delay, priority }),
    result: (id, own = {}) => jobResult(callOf(own), id) as never,
    watch: (id, own = {}) => ({
      [Symbol.asyncIterator]: () => openStream(gateways, "watch", { id }, options, own) as never,
    }),
  };
}

/**
 * Creates the client of a topic that a node serves with `serveTopic`.
 *
 * ```ts ignore
 * import type { reading } from "./reading.ts";
 *
 * const { subscribe } = topic<typeof reading>("https://api.example/services/reading");
 * for await (const { value } of subscribe({ site: "ams" }, { onGap: reload })) show(value);
 * ```
 */
export function topic<D extends Topic>(
  url: string | URL | readonly (string | URL)[],
  options: ClientOptions = {},
): TopicClient<D> {
  checkOptions("topic", options);
  const gateways = new Gateways([url].flat());
  return {
    subscribe: (params, own = {}) => ({
      [Symbol.asyncIterator]: () =>
        topicValues(openStream(gateways, "subscribe", params, options, own), own) as never,
    }),
  };
}

/** Returns what can be awaited or iterated, since only the answer tells which is right. */
function resultOrStream(call: Call, answer: Promise<unknown>, all: CallOptions): unknown {
  // A loop that begins at once is in time for the WebSocket, since no call is sent at once.
  const iterate = () => new ResumingStream(call, () => answer, all);
  const result = answer.then((it) => it instanceof StreamAnswer ? iterate() : it);
  result.catch(() => {}); // A stream may fail before its loop begins.
  return Object.assign(result, { [Symbol.asyncIterator]: iterate });
}

/** A browser's `response.blob()` would replace the `CallError` of a broken download. */
async function blobOf({ body, headers }: Response): Promise<Blob> {
  const parts: Blob[] = [];
  await body!.pipeTo(new WritableStream({ write: (it) => void parts.push(new Blob([it])) }));
  return new Blob(parts, { type: headers.get("content-type") ?? "" });
}

function sessionCall(
  gateways: Gateways,
  key: string,
  method: string,
  all: ClientOptions & CallOptions,
  own: CallOptions,
): Call {
  // By this form, a gateway knows that the key is unguessable, and is not needed for long.
  const idempotencyKey = own.idempotencyKey ?? `random-${randomKey()}`;
  const call = new Call(gateways, method, { ...all, idempotencyKey }, key);
  call.firstUser = new FirstUser();
  return call;
}

function openStream(
  gateways: Gateways,
  method: string,
  input: object | undefined,
  options: ClientOptions,
  own: CallOptions,
  key?: string,
): AsyncIterator<unknown> {
  const all = merged(options, own);
  const call = new Call(gateways, method, all, key);
  // A server accepts a topic's or a job's stream before it follows either. A session's owner does not.
  const startsWithItem = key === undefined;
  return new ResumingStream(call, () => call.make(input, undefined, own), all, startsWithItem);
}

function merged(options: ClientOptions, own: CallOptions): ClientOptions & CallOptions {
  return { ...options, ...own, metadata: { ...options.metadata, ...own.metadata } };
}

function withMethods<T extends object>(method: (name: string) => unknown): T {
  const methods: Record<string, unknown> = {};
  return new Proxy({} as T, {
    // Awaiting or printing a client must not call the service.
    get: (plain, name) =>
      typeof name === "symbol" || name in plain || name === "then" || name === "toJSON"
        ? Reflect.get(plain, name)
        : methods[name] ??= method(name),
  });
}
