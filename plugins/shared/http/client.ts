/**
 * A JSON HTTP client for external servers such as etcd and Consul, with time and size limits.
 *
 * Credentials come from files or the environment, and are read again on each use so that a rotated
 * token takes effect. They never appear in configuration, URLs, messages or logs.
 */
import { resolve } from "node:path";
import { z } from "zod";
import {
  type DecodeOptions,
  type Host,
  jsonOr,
  MycnetError,
  type Permissions,
  readEnv,
  readText,
  statedReason,
  textOf,
  withTimeout,
} from "../../../core/mod.ts";
import {
  type ClientFactory,
  clientFor,
  fetchNamingProxy,
  isLocalUrl,
  proxyNote,
} from "./forward_proxy.ts";
import { clientWithSystemRoots } from "./system_roots.ts";
import { certificatesIn, keyPairIn, type PemFile } from "../certificates/pem.ts";

/** The largest answer that is read, in bytes. */
export const maxAnswerBytes = 16 * 1024 * 1024;

/** A field for a server's address. */
export const serverField = (example: string): z.ZodString =>
  z.string().refine(
    (text) => {
      const url = URL.parse(text);
      return url !== null && /^https?:$/.test(url.protocol) && url.username + url.password === "" &&
        url.pathname + url.search + url.hash === "/";
    },
    `must be an http:// or https:// URL with only a host and port, such as ${example}, without ` +
      "credentials",
  );

/** Configuration fields for a server that uses a private CA or requires a client certificate. */
export const tlsFields = {
  caCertPath: z.string().optional()
    .describe(
      "Path of the server's CA certificate (PEM), trusted in addition to Mozilla's roots. " +
        "Default: the system's roots.",
    ),
  certPath: z.string().optional()
    .describe("Path of a client certificate (PEM), if the server requires one."),
  keyPath: z.string().optional().describe("Path of the client certificate's private key (PEM)."),
};

/** The paths of the TLS files. */
export interface TlsFiles {
  readonly caCertPath?: string | undefined;
  readonly certPath?: string | undefined;
  readonly keyPath?: string | undefined;
}

/** The location of a secret: a file or an environment variable. */
export interface SecretSource {
  /** The names of the two configuration fields, for errors. */
  readonly fields: readonly [path: string, env: string];
  readonly path: string | undefined;
  readonly env: string | undefined;
  /** The base of relative paths. */
  readonly baseDir: string;
}

/**
 * Reads and trims a secret. Returns undefined if none is configured. @throws `config_invalid`,
 * naming the field.
 */
export async function readSecret(
  { fields: [pathField, envField], path, env, baseDir }: SecretSource,
): Promise<string | undefined> {
  if (env !== undefined) {
    const value = readEnv(env)?.trim();
    if (value) return value;
    throw new MycnetError(
      "config_invalid",
      `${envField}: the environment variable ${env} is not set`,
    );
  }
  if (path === undefined) return undefined;
  const text = (await readField(pathField, path, baseDir)).trim();
  if (text !== "") return text;
  throw new MycnetError("config_invalid", `${pathField}: ${path} is empty: write the secret to it`);
}

async function readField(
  field: string,
  path: string,
  baseDir: string,
  options?: DecodeOptions,
): Promise<string> {
  try {
    return await readText(resolve(baseDir, path), options);
  } catch (error) {
    const remedy = error instanceof MycnetError
      ? "save it as UTF-8"
      : "use a file that this process can read";
    throw new MycnetError("config_invalid", `${field}: ${textOf(error)}: ${remedy}`);
  }
}

/** Returns the permissions that a plugin needs to reach these servers. */
export function httpPermissions(
  servers: readonly string[],
  paths: readonly (string | undefined)[],
  env: string | undefined,
): Permissions {
  const read = paths.filter((it) => it !== undefined);
  return {
    net: servers.map((it) => {
      const { hostname, port, protocol } = new URL(it);
      return `${hostname}:${port || (protocol === "https:" ? 443 : 80)}`;
    }),
    ...read.length > 0 && { read },
    ...env !== undefined && { env: [env] },
  };
}

/** An HTTP request. */
export interface JsonRequest {
  readonly url: string;
  readonly method: "GET" | "POST" | "PUT";
  readonly headers?: Readonly<Record<string, string>>;
  /** Sent as JSON. */
  readonly body?: unknown;
  /** True if the request must not be sent again when its connection breaks. */
  readonly isWrite?: boolean;
  /** How long the whole answer may take, in ms. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** An HTTP response. */
export interface JsonResponse {
  readonly status: number;
  readonly headers: Headers;
  /** The body parsed as JSON, or its text if it is not JSON. */
  readonly body: unknown;
}

/** The contents of the TLS files: the CA, the certificate and its key. */
type TlsTexts = readonly [
  ca: string | undefined,
  cert: string | undefined,
  key: string | undefined,
];

async function readTls(files: TlsFiles, baseDir: string): Promise<TlsTexts> {
  const read = async (field: keyof TlsFiles): Promise<PemFile | undefined> => {
    const path = files[field];
    if (path === undefined) return undefined;
    const text = await readField(field, path, baseDir, { lossy: true });
    return { text, source: `${field}: ${path}` };
  };
  if ((files.certPath === undefined) !== (files.keyPath === undefined)) {
    const missing = files.certPath === undefined ? "certPath" : "keyPath";
    throw new MycnetError(
      "config_invalid",
      `${missing}: certPath and keyPath must be set together`,
    );
  }
  const [ca, cert, key] = [await read("caCertPath"), await read("certPath"), await read("keyPath")];
  try {
    const pair = cert && key && keyPairIn(cert, key);
    return [ca && certificatesIn(ca.text, ca.source).join(""), pair?.cert, pair?.key];
  } catch (cause) {
    throw new MycnetError("config_invalid", textOf(cause), { cause });
  }
}

/** The connections that share one set of TLS files. */
class Pools implements Disposable {
  readonly #create: ClientFactory;
  readonly #remote: Deno.HttpClient;
  /** The clients of the configured servers on this machine, by origin. They bypass any proxy. */
  readonly #local = new Map<string, Deno.HttpClient>();
  #isClosed = false;

  /** @throws `config_invalid`, naming the invalid file. */
  constructor([ca, cert, key]: TlsTexts, files: TlsFiles) {
    const identity = cert !== undefined && key !== undefined ? { cert, key } : undefined;
    this.#create = (options) =>
      ca === undefined
        ? clientWithSystemRoots({ ...options, ...identity })
        : Deno.createHttpClient({ ...options, caCerts: [ca], ...identity });
    try {
      this.#remote = this.#create({});
    } catch (error) {
      const field = cert === undefined ? "caCertPath" : "certPath";
      const problem = `${field}: ${files[field]} is not a valid PEM file: ${textOf(error)}`;
      throw new MycnetError("config_invalid", problem);
    }
  }

  /** Returns the client for a URL. Once disposed of, it returns a closed one. */
  get(url: URL): Deno.HttpClient {
    if (this.#isClosed || !isLocalUrl(url)) return this.#remote;
    return this.#local.getOrInsertComputed(url.origin, () => clientFor(url, this.#create));
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    this.#remote.close();
    for (const client of this.#local.values()) client.close();
  }
}

/** True if a request failed before any of it was sent. */
export function neverConnected(error: unknown): boolean {
  return statedReason(error) === "not_connected";
}

/** Sends JSON requests. Dispose of it to close its connections. */
export class HttpClient implements Disposable {
  readonly #host: Host;
  readonly #files: TlsFiles;
  readonly #baseDir: string;
  /** How timeouts name each configured server, by origin. */
  readonly #serverNames = new Map<string, string>();
  #texts: TlsTexts;
  #pools: Pools;
  #closed = false;

  private constructor(host: Host, files: TlsFiles, baseDir: string, texts: TlsTexts) {
    this.#host = host;
    this.#files = files;
    this.#baseDir = baseDir;
    this.#texts = texts;
    this.#pools = new Pools(texts, files);
  }

  /** Creates a client. @throws `config_invalid`, naming the file that is unreadable or invalid. */
  static async open(host: Host, files: TlsFiles, baseDir: string): Promise<HttpClient> {
    return new HttpClient(host, files, baseDir, await readTls(files, baseDir));
  }

  /**
   * Sends a request and reads the whole response. @throws `timeout`, `unavailable`, or the signal's
   * reason.
   */
  async ask(question: JsonRequest): Promise<JsonResponse> {
    const { url, timeoutMs: ms, signal } = question;
    return await withTimeout(
      { host: this.#host, ms, what: this.#serverOf(url), signal },
      async (signal) => await answerOf(await this.#fetch(question, signal)),
    );
  }

  /**
   * Streams a response, one value for each line of JSON. The timeout applies until the response
   * starts, and the size limit to each line.
   * @param refusal makes the error for a status other than 2xx. Without it, that body is streamed.
   */
  async *lines(
    question: JsonRequest,
    refusal?: (answer: JsonResponse) => Error,
  ): AsyncGenerator<unknown> {
    const { url, timeoutMs: ms, signal } = question;
    const end = new AbortController();
    const ended = AbortSignal.any([signal, end.signal]);
    try {
      const response = await withTimeout(
        { host: this.#host, ms, what: this.#serverOf(url), signal: ended },
        async (late) => {
          // The timeout applies only until the response starts, not to its body.
          late.addEventListener("abort", () => end.abort(late.reason), { once: true });
          const response = await this.#fetch(question, ended);
          if (!response.ok && refusal !== undefined) throw refusal(await answerOf(response));
          return response;
        },
      );
      let rest = "";
      for await (const part of textParts(response, Infinity)) {
        const end = part.lastIndexOf("\n");
        if (end !== -1) { // Otherwise a very long line would be scanned again for each chunk.
          const lines = (rest + part.slice(0, end)).split("\n");
          for (const line of lines) if (line !== "") yield jsonOr(line, line);
          rest = "";
        }
        rest += part.slice(end + 1);
        if (rest.length > maxAnswerBytes) {
          throw new MycnetError(
            "too_large",
            `a line of the response exceeds ${maxAnswerBytes} bytes`,
          );
        }
      }
      if (rest !== "") yield jsonOr(rest, rest);
    } catch (error) {
      throw signal.aborted ? signal.reason : error;
    } finally {
      end.abort();
    }
  }

  /** Names a request's server, and its proxy if it has one. */
  #serverOf(url: string): string {
    const { origin } = new URL(url);
    return this.#serverNames.getOrInsertComputed(origin, () => origin + proxyNote(origin));
  }

  async #fetch({ url, method, headers, body, isWrite }: JsonRequest, signal: AbortSignal) {
    const text = body === undefined ? null : JSON.stringify(body);
    try {
      return await fetchNamingProxy(url, {
        method,
        signal,
        redirect: "error",
        client: this.#pools.get(new URL(url)),
        headers: { ...headers, ...body !== undefined && { "content-type": "application/json" } },
        // Deno sends a string again when a pooled connection breaks, but not a stream.
        body: isWrite ? ReadableStream.from([new TextEncoder().encode(text ?? "")]) : text,
      });
    } catch (cause) {
      if (signal.aborted) throw signal.reason;
      await this.#renew();
      const { origin } = new URL(url);
      const why = reasonOf(cause);
      // Only its message tells that Deno failed to connect.
      const isUnsent = why.startsWith("client error (Connect)");
      const details = isUnsent ? { reason: "not_connected" } : undefined;
      throw new MycnetError("unavailable", `${origin} cannot be asked: ${why}`, { cause, details });
    }
  }

  /** Reloads changed TLS files, because an expired certificate may have caused the failure. */
  async #renew(): Promise<void> {
    try {
      const texts = await readTls(this.#files, this.#baseDir);
      if (this.#closed || texts.every((it, i) => it === this.#texts[i])) return;
      const pools = new Pools(texts, this.#files);
      this.#pools[Symbol.dispose]();
      this.#pools = pools;
      this.#texts = texts;
    } catch {
      // The files are half written or missing, so keep the previous ones.
    }
  }

  [Symbol.dispose](): void {
    this.#closed = true;
    this.#pools[Symbol.dispose]();
  }
}

async function answerOf(response: Response): Promise<JsonResponse> {
  let text = "";
  for await (const part of textParts(response, maxAnswerBytes)) text += part;
  return { status: response.status, headers: response.headers, body: jsonOr(text, text) };
}

/** Returns the platform's error message without its prefix, which contains the whole URL. */
const reasonOf = (error: unknown) => textOf(Object(error).cause ?? error).replace(/^.*?\): /s, "");

async function* textParts({ body }: Response, maxBytes: number): AsyncGenerator<string> {
  const decoder = new TextDecoder();
  let size = 0;
  for await (const bytes of body ?? []) {
    if ((size += bytes.length) > maxBytes) {
      throw new MycnetError("too_large", `the response exceeds ${maxBytes} bytes`);
    }
    yield decoder.decode(bytes, { stream: true });
  }
}
