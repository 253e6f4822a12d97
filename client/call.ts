/** One call, with its retries and its failover between gateways. */
import { CallError } from "./error.ts";
import type { FirstUser } from "./first_user.ts";
import { type Gateways, neverConnected, sentOnce } from "./gateways.ts";
import { keepLease } from "./lease.ts";
import { fetchDirectly } from "./loopback.ts";
import { durationMs, optionsProblem } from "./options.ts";
import type { StreamEvent } from "./socket.ts";
import { openStream } from "./streams.ts";
import type { CallOptions, ClientOptions, DownloadOptions, Problem } from "./types.ts";
import { decode, encode, events, isFile, type Upload, uploadBody } from "./wire.ts";

export const defaultTimeoutMs = 30_000;
/** A call without a timeout that takes this long asks whether its method declares a longer one. */
const slowMs = 20_000;
/** A timer with a delay beyond 32 bits fires immediately. */
const longestTimeoutMs = 2e9;
/** How long a session's call that may have run is repeated. An automatic key lasts 10 minutes. */
const repeatKeyMs = 300_000;
const firstPauseMs = 200;
const longestPauseMs = 5000;
/** The idle timeout of a stream. The gateway sends a heartbeat every 15 s. */
const idleTimeoutMs = 45_000;
/** The statuses of transient failures; undefined stands for no response. */
const transientStatuses = [undefined, 429, 502, 503, 504];
/** The codes of a proxy's own refusals. Any other page of a proxy is `unavailable`. */
const proxyCodes: Readonly<Record<number, string>> = {
  401: "unauthenticated",
  403: "permission_denied",
  413: "too_large",
  429: "rate_limited",
};
const contentTypes = {
  input: "application/json",
  items: "application/x-ndjson",
  file: "application/octet-stream",
};

/**
 * True in a browser's pages and workers. Elsewhere a socket is not the default, because Deno does
 * not exit while a socket waits for the answer to its close, and no script can end that wait.
 */
const isBrowser = "isSecureContext" in globalThis;

/** True for a failure that a retry may overcome. */
export function isTransient({ status, error, code }: Problem): boolean {
  // A proxy's page is `unavailable` too, with a status of its own such as 521.
  if (code === "unavailable" && status! >= 500) return true;
  return !error && transientStatuses.includes(status) &&
    !/^(aborted|invalid_argument|state_lost)$/.test(code);
}

/** Returns an idempotency key of 128 random bits. `randomUUID` is missing from plain HTTP pages. */
export function randomKey(): string {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}

/** The pause after a number of failed attempts, in ms. */
export function backoffMs(failures: number): number {
  return Math.min(longestPauseMs, firstPauseMs * 2 ** (failures - 1)) * (0.5 + Math.random() / 2);
}

/** @throws `invalid_argument` for a malformed or misspelled option. */
export function checkOptions(method: string, options: object): void {
  const problem = optionsProblem(options);
  if (!problem) return;
  throw new CallError({
    code: "invalid_argument",
    detail: `${method}: ${problem}`,
    mayHaveRun: false,
  });
}

/** The answer to a call of a streaming method. */
export class StreamAnswer {
  readonly events: AsyncIterable<StreamEvent>;

  constructor(events: AsyncIterable<StreamEvent>) {
    this.events = events;
  }
}

/** One call with all its attempts. */
export class Call {
  readonly #gateways: Gateways;
  /** The URL of the latest attempt. */
  #url = "";
  /** The gateway's id of the latest attempt, once it has been accepted. */
  #requestId: string | undefined;
  readonly #method: string;
  readonly #options: ClientOptions & CallOptions & Partial<DownloadOptions>;
  /** The session's key, for a call to a session. */
  readonly #key: string | undefined;
  #inputText: string | undefined;
  #upload: "items" | "file" | undefined;
  /** True if it reopens a stream, and so may be repeated. */
  #isReopening = false;
  /** Set if it resumes a download: the file's version, and the offset of the first missing byte. */
  #rest: { readonly etag: string; readonly start: number } | undefined;
  /** The failure of the attempts so far. */
  #lastFailure: CallError | undefined;
  /** 0 once the call must not be repeated. */
  #attemptsLeft = 0;
  /** The token of the latest request, and a fresh one for the next if that was refused. */
  #sentToken: string | undefined;
  #freshToken: string | undefined;
  /** True if the caller iterates the response, which may then come over the WebSocket. */
  isStream = false;
  /** Set for a call that may have an effect. A poll or a reopened stream takes any fresh token. */
  firstUser: FirstUser | undefined;
  /** It is not sent after this time on the wall clock, which goes on while a device sleeps. */
  sendBefore = Infinity;
  /** Names all attempts of a call whose server recognizes them. */
  callId: string | undefined;
  readonly #abort = new AbortController();
  #untilMs: number;
  readonly cancel = () => this.#end("aborted", "aborted by the caller's signal");

  constructor(
    gateways: Gateways,
    method: string,
    options: ClientOptions & CallOptions,
    key?: string,
  ) {
    this.#key = key;
    this.#gateways = gateways;
    this.#method = method;
    this.#options = options;
    this.#untilMs = performance.now() +
      Math.min(durationMs(options.timeout ?? defaultTimeoutMs), longestTimeoutMs);
  }

  /** Returns a call that opens this stream again, with one attempt at each gateway. */
  reopening(): Call {
    const options = { ...this.#options, timeout: undefined, attempts: this.#gateways.urls.length };
    const call = new Call(this.#gateways, this.#method, options, this.#key);
    call.isStream = true;
    call.#isReopening = true;
    return call;
  }

  /**
   * Returns a call that makes the remaining attempts of a stream that no gateway has accepted yet.
   * Unless its caller has set a timeout, only their number limits them.
   */
  continuation(): Call | undefined {
    const attempts = this.#attemptsLeft;
    if (attempts < 1 || this.#upload || this.#options.timeout !== undefined) return undefined;
    const call = new Call(this.#gateways, this.#method, { ...this.#options, attempts }, this.#key);
    call.isStream = true;
    call.firstUser = this.firstUser;
    call.#lastFailure = this.#lastFailure;
    return call;
  }

  /** Returns the input as it was sent. The caller may have changed its object since. */
  sentInput(): unknown {
    return this.#inputText && decode(this.#inputText);
  }

  /** Makes the call, and returns its result or a {@linkcode StreamAnswer}. */
  async make(
    input: unknown,
    items: Upload | undefined,
    own: CallOptions,
    pauseMs = 0,
  ): Promise<unknown> {
    checkOptions(this.#method, own);
    const { signal, timeout, attempts = Math.max(3, this.#gateways.urls.length) } = this.#options;
    this.#upload = items && (isFile(items) ? "file" : "items");
    const body = this.#body(input, items);
    if (signal?.aborted) this.cancel();
    else signal?.addEventListener("abort", this.cancel);
    const expire = () => {
      // The deadline may have moved.
      if (this.#leftMs() > 100) timer = setTimeout(expire, this.#leftMs());
      else this.#end("deadline_exceeded", "timed out waiting for a response");
    };
    let timer = setTimeout(expire, this.#leftMs());
    const slow = timeout === undefined
      ? setTimeout(() => this.#extendDeadline().catch(() => {}), slowMs)
      : undefined;
    const attempt = () =>
      this.#attempt(body, {
        "content-type": contentTypes[this.#upload ?? "input"],
        "mycnet-input": items && input === null ? "null" : undefined,
        "accept": this.#options.as && contentTypes.file,
      });
    try {
      if (pauseMs > 0) await this.#pause(pauseMs);
      if (body instanceof ReadableStream) return await this.#repeat(attempt, 1);
      return await this.#repeat(() => this.#withValidToken(attempt), attempts);
    } catch (error) {
      this.cancel();
      throw error;
    } finally {
      clearTimeout(timer);
      clearTimeout(slow);
    }
  }

  #body(input: unknown, items: Upload | undefined): BodyInit | null {
    try {
      if (/[^ -~]/.test(this.#options.idempotencyKey ?? "")) {
        throw new TypeError("idempotencyKey must be printable ASCII");
      }
      encodeURIComponent(this.#key!); // Throws for a lone surrogate.
      if (input !== undefined) this.#inputText = encode(input);
      if (!items) return this.#inputText ?? null;
      return uploadBody(input, items, {
        failed: (error) => this.#end("aborted", `upload: ${error}`, error),
        sending: (bytes) => this.#allowTimeFor(bytes),
      });
    } catch (error) {
      const detail = `${this.#method}: ${error}`;
      throw new CallError({ code: "invalid_argument", detail, mayHaveRun: false }, error);
    }
  }

  /** `fetch` hides an upload's progress, so each byte gets a millisecond. The gateway sees a stall. */
  #allowTimeFor(bytes: number): void {
    if (this.#options.timeout !== undefined) return;
    this.#untilMs = Math.max(this.#untilMs, performance.now() + defaultTimeoutMs) + bytes;
  }

  async #repeat(attempt: () => Promise<unknown>, attempts: number): Promise<unknown> {
    const gateways = this.#gateways;
    // Any gateway may repeat a session's call, because the session itself deduplicates it.
    const isSession = this.#key !== undefined;
    let failure = this.#lastFailure;
    for (let made = 1; Date.now() < this.sendBefore || !failure; made++) {
      this.#attemptsLeft = 0;
      const sentAt = Date.now();
      let isAsking = !isSession && !this.#isReopening && failure?.mayHaveRun;
      this.#url = gateways.current;
      this.#requestId = undefined;
      try {
        if (isAsking && !(await this.#describe()).idempotent) break;
        isAsking = false;
        return await attempt();
      } catch (error) {
        const { problem, mayHaveRun, cause } = this.#failure(error);
        const { code, status } = problem;
        const isDown = code === "unavailable" || (code !== "aborted" && (status ?? 502) >= 502);
        if (isDown) gateways.failed(this.#url);
        // A failed request for the description says nothing about the call.
        if (isAsking && code !== "aborted" && !isTransient(problem)) break;
        failure = new CallError(
          { ...problem, mayHaveRun: failure?.mayHaveRun || mayHaveRun },
          cause,
        );
        if (mayHaveRun && isSession && this.#options.idempotencyKey) {
          this.sendBefore = Math.min(this.sendBefore, sentAt + repeatKeyMs);
        }
      }
      this.#lastFailure = failure;
      // A refused token uses up no attempt: see `ResumingStream`.
      const mayRefresh = failure.code === "unauthenticated" && !failure.mayHaveRun &&
        typeof this.#options.token === "function";
      if (mayRefresh) this.#attemptsLeft = attempts - made + 1;
      if (made >= attempts || !isTransient(failure.problem)) break;
      this.#attemptsLeft = attempts - made;
      if (this.#abort.signal.aborted) break;
      const isElsewhere = gateways.current !== this.#url;
      if (isElsewhere && made < gateways.urls.length) continue;
      const pauseMs = (failure.problem.retryAfterMs ?? 0) + backoffMs(made);
      if (pauseMs >= this.#leftMs()) break;
      if (this.isStream && !this.#isReopening) this.#options.onStatus?.("reconnecting", failure);
      await this.#pause(pauseMs);
    }
    throw failure;
  }

  /** Makes an attempt. If its token is refused, asks once for a fresh one of the same user. */
  async #withValidToken(attempt: () => Promise<unknown>): Promise<unknown> {
    try {
      return await attempt();
    } catch (error) {
      const { code, mayHaveRun } = this.#failure(error);
      const { token } = this.#options;
      if (code !== "unauthenticated" || mayHaveRun || typeof token !== "function") throw error;
      const fresh = await this.#unlessAborted(token({ isRefused: true }));
      const next = this.firstUser ? this.firstUser.replaceRefused(fresh) : fresh;
      if (!next || next === this.#sentToken) throw error;
      this.#freshToken = next;
      return await attempt();
    }
  }

  #pause(ms: number): Promise<unknown> {
    let timer: ReturnType<typeof setTimeout>;
    return this.#unlessAborted(new Promise((resolve) => timer = setTimeout(resolve, ms)))
      .finally(() => clearTimeout(timer));
  }

  async #attempt(
    body: BodyInit | null,
    more: Record<string, string | undefined>,
  ): Promise<unknown> {
    const { timeout, version, idempotencyKey, affinity, metadata, credentials } = this.#options;
    const isSession = this.#key !== undefined;
    let url = `${this.#url}/${encodeURIComponent(this.#method)}`;
    if (isSession) url += `?key=${encodeURIComponent(this.#key!)}`;
    if ((this.#upload === "file" || this.#rest) && this.#inputText) {
      url += `?mycnet-input=${encodeURIComponent(this.#inputText.trim())}`;
    }
    const fields = {
      ...more,
      "mycnet-encoding": "2",
      "mycnet-resume": "2",
      "mycnet-version": version?.toString(),
      "idempotency-key": idempotencyKey,
      // A browser may send a request again by itself. The gateway then refuses the copy.
      "mycnet-call-id": this.callId ?? (isSession ? undefined : `once-${randomKey()}`),
      "mycnet-affinity": affinity && encodeURIComponent(affinity),
      "mycnet-metadata": `${new URLSearchParams(metadata)}`,
      "mycnet-timeout": timeout === undefined ? undefined : `${this.#leftMs()}`,
      "range": this.#rest && `bytes=${this.#rest.start}-`,
      "if-match": this.#rest?.etag,
    };
    const headers = await this.#headers(fields, this.firstUser);
    if (Date.now() >= this.sendBefore) throw new Error("it is too late to repeat the call");
    // Only a GET can ask for a range.
    if (this.#rest) return this.#file(await this.#request(url, headers));
    const overHttp = () =>
      this.#request(url, headers, {
        method: "POST",
        // The gateway counts a stream as a light one only if it knows the length of its input.
        body: this.isStream && this.#gateways.urls.length === 1 ? body : sentOnce(body),
        duplex: "half",
      });
    const { webSocket = isBrowser && !this.#options.fetch } = this.#options;
    const response = this.isStream && !this.#upload && webSocket
      ? await this.#unlessAborted(openStream({
        url,
        headers,
        body: body as string | null,
        credentials,
        patienceMs: this.#leftMs() / 2,
        signal: this.#abort.signal,
      }, overHttp))
      : await overHttp();
    if ("events" in response) {
      this.#requestId = response.requestId;
      return new StreamAnswer(this.#untilEnd(response.events));
    }
    this.#requestId = requestIdOf(response);
    if (this.#options.as) return this.#file(response);
    if (hasType(response, "text/event-stream")) {
      const lease = response.headers.get("mycnet-lease");
      const renew = (id: string) => this.#renew(url, body, { ...fields, "mycnet-lease": id });
      // The stream itself reports why it has ended.
      if (lease) keepLease(lease, { renew, pause: (ms) => this.#pause(ms) }).catch(() => {});
      return new StreamAnswer(this.#untilEnd(this.#events(response)));
    }
    const answer = decode(await response.text());
    if (this.#isReopening) throw new Error("the response is not a stream");
    this.#options.signal?.removeEventListener("abort", this.cancel);
    return answer;
  }

  /** Repeats a stream's request to renew its lease. See `Lease.renew`. */
  async #renew(url: string, body: BodyInit | null, fields: object): Promise<boolean> {
    // With this `accept`, a gateway that knows no leases opens no second stream.
    const more = { ...fields, "accept": contentTypes.input, "mycnet-timeout": undefined };
    const send = async () =>
      (await this.#request(url, await this.#headers(more), { method: "POST", body })).text();
    try {
      await this.#withValidToken(send);
      return true;
    } catch (error) {
      const { problem } = this.#failure(error);
      const isOtherGateway = problem.code === "not_found" || problem.code === "not_acceptable";
      if (isOtherGateway || isTransient(problem)) return false;
      throw error;
    }
  }

  /** Fetches the method's description from the gateway. */
  async #describe(): Promise<{ idempotent?: boolean; timeoutMs?: number }> {
    const { service } = await (await this.#request(this.#url, await this.#headers({}))).json();
    return service.methods.find((it: { name: string }) => it.name === this.#method) ?? {};
  }

  async #extendDeadline(): Promise<void> {
    const { timeoutMs = 0 } = await this.#describe();
    // A second more, so that the gateway's own answer comes first.
    this.#untilMs += Math.max(0, Math.min(timeoutMs + 1000, longestTimeoutMs) - defaultTimeoutMs);
  }

  async #headers(more: Record<string, string | undefined>, user?: FirstUser): Promise<Headers> {
    const { token } = this.#options;
    const present = this.#freshToken ??
      await this.#unlessAborted(typeof token === "function" ? token() : token);
    const bearer = user ? user.choose(present) : present;
    this.#freshToken = undefined;
    this.#sentToken = bearer;
    const headers = new Headers(this.#options.headers);
    if (bearer) headers.set("authorization", `Bearer ${bearer}`);
    for (const [name, value] of Object.entries(more)) if (value) headers.set(name, value);
    return headers;
  }

  async #request(url: string, headers: Headers, init?: object): Promise<Response> {
    const { credentials, fetch: send = fetchDirectly } = this.#options;
    const { signal } = this.#abort;
    // Some runtimes refuse the field `credentials`, so it is passed only if set.
    const all = { ...init, ...(credentials && { credentials }), headers, signal };
    const response = await send(url, all);
    const isAnswer = hasType(response, "application/json") ||
      hasType(response, "text/event-stream") ||
      (this.#options.as && requestIdOf(response));
    if (response.ok && isAnswer) return response;
    const text = await response.text();
    if (hasType(response, "application/problem+json")) {
      const problem = decode(text) as Problem & { type?: string };
      if (problem.type?.startsWith("urn:mycnet:")) {
        throw new CallError({ ...problem, requestId: requestIdOf(response) });
      }
    }
    const { ok, status } = response; // From a proxy, or a site that serves a page for every path.
    const type = response.headers.get("content-type") ?? "no content type";
    const code = proxyCodes[status];
    const subject = code ? "was refused by a proxy" : "is not a mycnet gateway";
    throw new CallError({
      code: code ?? "unavailable",
      reason: "proxy",
      detail: `${this.#url} ${subject}: it responded ${status} with ${type}`,
      status,
      mayHaveRun: ok || status >= 500,
    });
  }

  #readUnlessStalled(reader: ReadableStreamDefaultReader<Uint8Array>) {
    const timer = setTimeout(
      () => this.#end("unreachable", "the stream stalled: no data from the gateway"),
      idleTimeoutMs,
    );
    return reader.read().finally(() => clearTimeout(timer));
  }

  /** Returns a download whose body fails with a `CallError` unless it is complete. */
  #file({ body, headers, status }: Response): Response {
    if (this.#rest && status !== 206) throw new Error("the gateway cannot resume the download");
    const reader = body!.getReader();
    const etag = headers.has("accept-ranges") && this.#options.resume !== false &&
      headers.get("etag");
    let bytes = 0;
    /** The download of the rest, once this one has broken. */
    let rest: Call | undefined;
    let restReader: ReadableStreamDefaultReader<Uint8Array> | undefined;
    const read = (): Promise<ReadableStreamReadResult<Uint8Array>> =>
      restReader?.read() ?? this.#readUnlessStalled(reader).catch(async (error) => {
        const failure = new CallError({ ...this.#failure(error).problem, mayHaveRun: true }, error);
        this.cancel();
        // Without progress, it might be asked for again and again.
        if (!etag || bytes === 0 || failure.code === "aborted") throw failure;
        this.#gateways.failed(this.#url);
        rest = new Call(this.#gateways, this.#method, { ...this.#options, timeout: undefined });
        rest.#isReopening = true;
        rest.#rest = { etag, start: (this.#rest?.start ?? 0) + bytes };
        const response = await rest.make(this.sentInput(), undefined, {}) as Response;
        restReader = response.body!.getReader();
        return restReader.read();
      });
    const pull = async (controller: ReadableStreamDefaultController): Promise<void> => {
      const { done, value } = await read();
      bytes += value?.length ?? 0;
      if (!done) return controller.enqueue(value);
      this.#options.signal?.removeEventListener("abort", this.cancel);
      controller.close();
    };
    const cancel = (): void => {
      this.cancel();
      rest?.cancel();
      restReader?.cancel().catch(() => {});
    };
    return new Response(new ReadableStream({ pull, cancel }), { headers });
  }

  async *#events(response: Response): AsyncGenerator<StreamEvent> {
    const reader = response.body!.getReader();
    try {
      yield* events(() => this.#readUnlessStalled(reader));
    } finally {
      await reader.cancel().catch(() => {}); // It may have failed already.
    }
  }

  async *#untilEnd(source: AsyncIterable<StreamEvent>): AsyncGenerator<StreamEvent> {
    try {
      for await (const [name, value] of source) {
        this.#abort.signal.throwIfAborted();
        if (name === "lost") break;
        if (name === "end") return;
        if (name === "error") {
          throw new CallError({ ...value as Problem, requestId: this.#requestId });
        }
        yield [name, value];
      }
      throw new Error("the stream ended unexpectedly");
    } catch (error) {
      const failure = this.#failure(error);
      if (failure.code === "unreachable") this.#gateways.failed(this.#url);
      throw failure;
    } finally {
      this.cancel();
    }
  }

  #leftMs(): number {
    return Math.max(1, Math.ceil(Math.min(this.#untilMs - performance.now(), longestTimeoutMs)));
  }

  #unlessAborted<T>(value: T | Promise<T>): Promise<T> {
    const { signal } = this.#abort;
    return new Promise((resolve, reject) => {
      Promise.resolve(value).then(resolve, reject);
      signal.throwIfAborted();
      signal.onabort = () => reject(signal.reason);
    });
  }

  #end(code: string, why: string, cause?: unknown): void {
    this.#options.signal?.removeEventListener("abort", this.cancel);
    const detail = `${this.#method}: ${why}`;
    this.#abort.abort(new CallError({ code, detail, requestId: this.#requestId }, cause));
  }

  #failure(error: unknown): CallError {
    const { aborted, reason } = this.#abort.signal;
    if (aborted) return reason;
    if (error instanceof CallError) return error;
    return new CallError({
      code: "unreachable",
      detail: `${this.#url}: ${error}`,
      mayHaveRun: (this.isStream && this.#gateways.urls.length === 1) || !neverConnected(error),
      requestId: this.#requestId,
    }, error);
  }
}

function requestIdOf({ headers }: Response): string | undefined {
  return headers.get("mycnet-request-id") ?? undefined;
}

function hasType({ headers }: Response, type: string): boolean {
  return headers.get("content-type")?.startsWith(type) ?? false;
}
