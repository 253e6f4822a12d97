/**
 * A small client of the Kubernetes API (kubernetes.io, "Kubernetes API Concepts").
 *
 * Paths are the API's own, such as `/api/v1/namespaces/default/secrets/name`. A request is sent
 * once: the caller decides about retries. The token is read for each request, because the kubelet
 * rotates it.
 */
import { codeOf, type Host, MycnetError, textOf } from "../../../core/mod.ts";
import { HttpClient, type JsonRequest, readSecret } from "../http/client.ts";
import { type ApiConfig, apiOrigin, serviceAccountDir } from "./config.ts";
import { StatusError, statusOf } from "./status.ts";
import type { KubeList, KubeObject } from "./types.ts";

/** How long one response may take, in ms. */
export const requestTimeoutMs = 10_000;
/** The most objects in a list. */
export const maxObjects = 10_000;
/** How often a list starts again because its continue token expired. */
const maxListRestarts = 3;

/** Sends requests to one API server. Dispose of it to close its connections. */
export class KubeClient implements Disposable {
  /** `https://host:port`. */
  readonly origin: string;
  /** The configured namespace, or the pod's own. */
  readonly namespace: string;
  readonly #connect: () => Promise<HttpClient>;
  readonly #token: () => Promise<string>;
  #http: HttpClient;
  #isClosed = false;

  private constructor(
    origin: string,
    namespace: string,
    http: HttpClient,
    connect: () => Promise<HttpClient>,
    token: () => Promise<string>,
  ) {
    this.origin = origin;
    this.namespace = namespace;
    this.#http = http;
    this.#connect = connect;
    this.#token = token;
  }

  /** Reads the credentials, and sends nothing. @throws `config_invalid`, naming the field. */
  static async open(host: Host, config: ApiConfig, baseDir: string): Promise<KubeClient> {
    const origin = apiOrigin(config);
    const read = async (field: string, path: string) =>
      (await readSecret({ fields: [field, ""], path, env: undefined, baseDir }))!;
    const token = () => read("api.tokenPath", config.tokenPath);
    await token();
    const namespace = config.namespace ??
      await read("api.namespace", `${serviceAccountDir}/namespace`);
    try {
      const connect = () => HttpClient.open(host, { caCertPath: config.caPath }, baseDir);
      return new KubeClient(origin, namespace, await connect(), connect, token);
    } catch (cause) {
      const problem = textOf(cause).replace("caCertPath", "api.caPath");
      throw new MycnetError("config_invalid", problem, { cause });
    }
  }

  /** Reads an object. @throws {StatusError} e.g. 404; or `timeout`, `unavailable`. */
  get<T>(path: string, signal: AbortSignal): Promise<T> {
    return this.#request("GET", path, signal);
  }

  /** Replaces an object. @throws {StatusError} 409 if its `resourceVersion` is out of date. */
  update<T extends KubeObject>(path: string, object: T, signal: AbortSignal): Promise<T> {
    return this.#request("PUT", path, signal, object);
  }

  /** Posts an object to a collection, and returns the server's version of it. */
  create<T>(path: string, object: object, signal: AbortSignal): Promise<T> {
    return this.#request("POST", path, signal, object);
  }

  /** Reads all pages of a collection. `path` may have a query, such as a label selector. */
  async list<T>(path: string, signal: AbortSignal, pageSize = 100): Promise<KubeList<T>> {
    for (let restarts = 0;; restarts++) {
      try {
        return await this.#pages<T>(path, signal, pageSize);
      } catch (error) {
        // The snapshot was compacted between two pages. Only a new list is consistent.
        if (statusOf(error) !== 410 || restarts === maxListRestarts) throw error;
      }
    }
  }

  /** Streams a response as lines of JSON. @throws {StatusError} for a status other than 2xx. */
  async *lines(path: string, signal: AbortSignal): AsyncGenerator<unknown> {
    const question = await this.#question("GET", path, signal);
    yield* this.#http.lines(
      question,
      ({ status, body, headers }) => new StatusError(this.origin, status, body, headers),
    );
  }

  /**
   * Sends further requests over a new connection. With HTTP/2 all requests share one, and a
   * connection whose packets are dropped would stay in use until TCP gives up, after many minutes.
   */
  async reconnect(): Promise<void> {
    const next = await this.#connect().catch(() => undefined); // The CA file may be half written.
    if (next === undefined || this.#isClosed) return next?.[Symbol.dispose]();
    this.#http[Symbol.dispose]();
    this.#http = next;
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    this.#http[Symbol.dispose]();
  }

  async #pages<T>(path: string, signal: AbortSignal, pageSize: number): Promise<KubeList<T>> {
    const items: T[] = [];
    // A page may be empty and still have a successor, so pages are counted too.
    for (let next = "", pages = 0; items.length <= maxObjects && pages <= maxObjects; pages++) {
      const query = { limit: `${pageSize}`, ...next !== "" && { continue: next } };
      const { items: page, metadata } = Object(await this.get(withQuery(path, query), signal));
      const { resourceVersion, continue: token } = Object(metadata);
      if (typeof resourceVersion !== "string" || !Array.isArray(page ?? [])) throw this.#foreign();
      for (const item of page ?? []) items.push(item);
      if (!token && items.length <= maxObjects) return { items, resourceVersion };
      next = String(token);
    }
    throw new MycnetError("too_large", `${path} lists more than ${maxObjects} objects`);
  }

  async #request<T>(
    method: JsonRequest["method"],
    path: string,
    signal: AbortSignal,
    object?: object,
  ): Promise<T> {
    const question = await this.#question(method, path, signal);
    const { status, headers, body } = await this.#http.ask({ ...question, body: object }).catch(
      async (error) => {
        if (codeOf(error) === "timeout") await this.reconnect();
        throw error;
      },
    );
    if (status < 200 || status > 299) throw new StatusError(this.origin, status, body, headers);
    if (typeof body !== "object" || body === null) throw this.#foreign();
    return body as T;
  }

  async #question(
    method: JsonRequest["method"],
    path: string,
    signal: AbortSignal,
  ): Promise<JsonRequest> {
    const headers = {
      accept: "application/json",
      authorization: `Bearer ${await this.#token()}`,
      "user-agent": "mycnet",
    };
    return { url: this.origin + path, method, headers, timeoutMs: requestTimeoutMs, signal };
  }

  #foreign(): MycnetError {
    return new MycnetError(
      "unavailable",
      `${this.origin} is not a Kubernetes API server: unexpected response; check api.url`,
    );
  }
}

/** Adds parameters to a path that may have a query already. */
export function withQuery(path: string, query: Readonly<Record<string, string>>): string {
  return `${path}${path.includes("?") ? "&" : "?"}${new URLSearchParams(query)}`;
}
