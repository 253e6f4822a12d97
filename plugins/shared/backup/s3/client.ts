/** Sends signed requests to an S3-compatible store, with timeouts and retries. */
import { createHash } from "node:crypto";
import type { AwsV4Signer } from "aws4fetch";
import {
  backOff,
  type Host,
  MycnetError,
  raceTimeout,
  readTextStream,
  type S3CredentialProvider,
  textOf,
  withTimeout,
} from "../../../../core/mod.ts";
import { maxAnswerBytes } from "../../http/client.ts";
import { proxyNote } from "../../http/forward_proxy.ts";
import { fetchWithSystemRoots } from "../../http/system_roots.ts";
import type { ReadEnv, S3Config } from "./config.ts";
import { type Credentials, readCredentials } from "./credentials.ts";
import { type Endpoint, requestUrl, resolveEndpoint } from "./endpoint.ts";
import { checkStore, isTransient, refusalError } from "./errors.ts";
import { formatS3Url, type S3Location } from "./location.ts";
import { xmlElements } from "./xml.ts";

/** Keys are renewed this long before they expire, in ms. */
const renewalMs = 5 * 60_000;
const timeoutMs = 20_000;

const maxAttempts = 6;
const backoff = { initial: 500, cap: 8000, least: 0.5 };
/** How long a store may stay silent, in ms. */
export const responseTimeoutMs = 30_000;
/** A request's timeout grows with its body, as if the link had this speed: 1 Mbit/s. */
const slowestBytesPerMs = 125;
/** Hashing a whole part at once would stall the node's calls. */
const hashSliceBytes = 1024 * 1024;

/** The dependencies of a client. */
export interface S3Options {
  readonly host: Host;
  readonly config: S3Config;
  readonly env: ReadEnv;
  /** The base of relative paths in `config`. */
  readonly baseDir: string;
  /** Replaces the keys of files and variables. */
  readonly provider?: S3CredentialProvider | undefined;
}

/** A request to the store. */
export interface S3Request {
  /** Completes "cannot …" in errors, such as `"read"`. */
  readonly action: string;
  readonly method: "GET" | "HEAD" | "PUT" | "POST" | "DELETE";
  readonly location: S3Location;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array<ArrayBuffer>;
  /** The root element that the response must have. */
  readonly expect?: string;
  /** Replaces the time limit of one attempt, in ms. */
  readonly timeoutMs?: number;
  readonly signal: AbortSignal;
}

/** A whole response. */
export interface S3Response {
  readonly headers: Headers;
  readonly text: string;
}

/** A client for one store. It holds no connection. */
export class S3Client {
  readonly host: Host;
  /** The size of an upload's parts. */
  readonly partBytes: number;
  /** The headers of a request that creates an object. */
  readonly encryptionHeaders: Readonly<Record<string, string>>;
  /** Called for each request, so that rotated keys take effect. */
  readonly #credentials: () => Promise<Credentials>;
  readonly #endpoint: Endpoint;
  readonly #Signer: typeof AwsV4Signer;

  private constructor(options: S3Options, Signer: typeof AwsV4Signer) {
    this.#Signer = Signer;
    this.host = options.host;
    this.partBytes = options.config.partSizeMiB * 1024 * 1024;
    const { host, config, env, baseDir, provider } = options;
    this.encryptionHeaders = encryptionHeaders(config);
    this.#credentials = provider === undefined
      ? () => readCredentials(config, env, baseDir)
      : providedCredentials(host, provider);
    this.#endpoint = resolveEndpoint(options.config, options.env);
  }

  /** Checks the settings and the keys' presence, without a request. @throws `config_invalid`. */
  static async open(options: S3Options): Promise<S3Client> {
    const { AwsV4Signer } = await import("aws4fetch");
    const client = new S3Client(options, AwsV4Signer);
    // An outage of a provider must not keep the node from starting.
    if (options.provider === undefined) await client.#credentials();
    return client;
  }

  /** Sends a request until it succeeds or may not be retried, and reads its response. */
  async send(request: S3Request): Promise<S3Response> {
    const { body, signal } = request;
    const ms = request.timeoutMs ??
      responseTimeoutMs + Math.ceil((body?.length ?? 0) / slowestBytesPerMs);
    for (let failures = 1;; failures++) {
      try {
        return await this.within(request, ms, (signal) => this.#sendOnce({ ...request, signal }));
      } catch (error) {
        await this.beforeRetry(error, failures, signal);
      }
    }
  }

  /** Sends a request once, and returns a 2xx response whose body the caller must read or cancel. */
  async start(request: S3Request): Promise<Response> {
    const { method, location, query, body = null, signal } = request;
    const url = requestUrl(this.#endpoint, location, query);
    const credentials = await this.#credentials();
    const headers = await this.#signedHeaders(url, request, credentials);
    // A redirect would take the session token to another host.
    const init = { method, headers, body, signal, redirect: "manual" } as const;
    const response = await fetchWithSystemRoots(url, init);
    if (response.ok) return response;
    throw refusalError(this.#describe(request), response, await textIn(response), credentials);
  }

  /** Runs a step of a request with a time limit. A network error becomes `unavailable`. */
  async within<T>(
    request: S3Request,
    ms: number,
    step: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { signal } = request;
    const what = this.#endpoint.name + proxyNote(this.#endpoint.url);
    try {
      return await withTimeout({ host: this.host, ms, what, signal }, step);
    } catch (error) {
      signal.throwIfAborted();
      if (error instanceof Deno.errors.NotCapable) throw error;
      if (error instanceof MycnetError && error.code !== "timeout") throw error;
      // The platform's message starts with the whole URL.
      const reason = textOf(Object(error).cause ?? error).replace(/^.*?:\/\/.*?\): /s, "");
      throw this.failure(request, `failed: ${reason}`);
    }
  }

  /** Waits before the next attempt. @throws `error` if it is permanent, or was the last attempt. */
  async beforeRetry(error: unknown, failures: number, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    if (!isTransient(error) || failures >= maxAttempts) throw error;
    await backOff(this.host, backoff, failures - 1, signal);
    signal.throwIfAborted();
  }

  /** Returns a transient error. @param problem what the store has done, such as "sent no ETag". */
  failure(request: S3Request, problem: string): MycnetError {
    const message = `${this.#describe(request)} ${problem}`;
    return new MycnetError("unavailable", message, { remedy: checkStore });
  }

  async #sendOnce(request: S3Request): Promise<S3Response> {
    const response = await this.start(request);
    const text = await textIn(response);
    // CompleteMultipartUpload sends its status before it knows its outcome.
    if (xmlElements(text, "Error").length > 0) {
      throw refusalError(this.#describe(request), response, text, await this.#credentials());
    }
    if (request.expect !== undefined && xmlElements(text, request.expect).length === 0) {
      throw this.failure(request, `sent no ${request.expect}`);
    }
    return { headers: response.headers, text };
  }

  async #signedHeaders(url: string, request: S3Request, keys: Credentials): Promise<Headers> {
    const signer = new this.#Signer({
      ...keys,
      url,
      method: request.method,
      headers: { ...request.headers, ...await this.#checksums(request.body) },
      service: "s3",
      region: this.#endpoint.region,
      datetime: new Date(this.host.wallTime()).toISOString().replace(/[-:]|\.\d+/g, ""),
    });
    const { headers } = await signer.sign();
    // Ranges count stored bytes. The header is not signed, because proxies rewrite it.
    headers.set("accept-encoding", "identity");
    return headers;
  }

  /** The signature covers the SHA-256. A bucket with Object Lock also demands the MD5. */
  async #checksums(body: Uint8Array | undefined): Promise<Record<string, string>> {
    const sha256 = createHash("sha256");
    if (body === undefined) return { "x-amz-content-sha256": sha256.digest("hex") };
    const md5 = createHash("md5");
    for (let at = 0; at < body.length; at += hashSliceBytes) {
      const slice = body.subarray(at, at + hashSliceBytes);
      sha256.update(slice);
      md5.update(slice);
      await this.host.barrier();
    }
    return { "x-amz-content-sha256": sha256.digest("hex"), "content-md5": md5.digest("base64") };
  }

  #describe({ action, location, query }: S3Request): string {
    const url = formatS3Url({ ...location, key: query?.prefix ?? location.key });
    return `cannot ${action} ${url}: ${this.#endpoint.name}`;
  }
}

function encryptionHeaders({ serverSideEncryption, kmsKeyId }: S3Config): Record<string, string> {
  return {
    ...serverSideEncryption && { "x-amz-server-side-encryption": serverSideEncryption },
    ...kmsKeyId && { "x-amz-server-side-encryption-aws-kms-key-id": kmsKeyId },
  };
}

async function textIn({ body }: Response): Promise<string> {
  if (body === null) return "";
  return await readTextStream(body, "the store's response", {
    maxBytes: maxAnswerBytes,
    lossy: true,
  });
}

/** Returns a function that caches a provider's keys. It throws `unavailable` or `config_invalid`. */
function providedCredentials(
  host: Host,
  provider: S3CredentialProvider,
): () => Promise<Credentials> {
  let cached: Credentials | undefined;
  let renewAt = 0;
  return async () => {
    if (cached !== undefined && host.wallTime() < renewAt) return cached;
    const provided = await raceTimeout(host, timeoutMs, Promise.try(provider), () => {
      throw new Error(`no answer within ${timeoutMs} ms`);
    }).catch((cause) => {
      const message = `the provider of S3 credentials has failed: ${textOf(cause)}`;
      throw new MycnetError("unavailable", message, { cause, remedy: "Check its source of keys." });
    });
    cached = {
      accessKeyId: checked("accessKeyId", provided?.accessKeyId),
      secretAccessKey: checked("secretAccessKey", provided.secretAccessKey),
      sessionToken: provided.sessionToken
        ? checked("sessionToken", provided.sessionToken)
        : undefined,
    };
    renewAt = Number(provided.expiration ?? 0) - renewalMs;
    return cached;
  };
}

/** The error for an invalid header would quote the key. */
function checked(field: string, value: unknown): string {
  if (typeof value === "string" && /^[ -~]+$/.test(value)) return value;
  const message = `the provider of S3 credentials must return ${field} as one line of ASCII`;
  throw new MycnetError("config_invalid", message, { remedy: "" });
}
