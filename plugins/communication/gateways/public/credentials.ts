/** Verifies `Authorization: Bearer` credentials: configured tokens and JSON Web Tokens. */
import type { JWTPayload, JWTVerifyGetKey, JWTVerifyOptions } from "jose";
import { resolve } from "node:path";
import { bearerToken, loadToken, tokenHashOf } from "../../../shared/http/token_files.ts";
import {
  type Authenticate,
  errorFields,
  type GatewayClient,
  type Host,
  MycnetError,
  RateLimitedLogger,
  textOf,
} from "../../../../core/mod.ts";
import type { Config } from "./config.ts";
import { IssuerKeys } from "./issuer_keys.ts";

/** The maximum age of a cached token file, in ms. */
const rereadMs = 1000;
/** How many accepted Authorization headers are cached, and the longest of them in characters. */
const [maxCached, maxCachedLength] = [4, 256];
/** The tolerated clock skew between the issuer and this node, in seconds. */
const clockTolerance = 30;

/** Creates the error for an unauthenticated client. */
export function unauthenticated(message: string): MycnetError {
  const remedy = "Send a valid gateway token as `Authorization: Bearer <token>`, or the " +
    "credentials that the gateway's own authenticator expects.";
  return new MycnetError("unauthenticated", message, { remedy });
}

/** Compares in a time that depends only on the length of `given`. */
function isSameSecret(given: string, secret: string): boolean {
  let difference = given.length ^ secret.length;
  for (let at = 0; at < given.length; at++) {
    difference |= given.charCodeAt(at) ^ secret.charCodeAt(at % secret.length);
  }
  return difference === 0;
}

/** The configured tokens. They are looked up by digest, to prevent timing attacks. */
export class Tokens {
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #baseDir: string;
  readonly #config: Config["tokens"];
  #clients: Promise<ReadonlyMap<string, GatewayClient>>;
  #readAtMs: number;
  /** Headers that were accepted since the files were last read. A digest costs more than a comparison. */
  #cache: { readonly header: string; readonly client: GatewayClient }[] = [];

  /** Starts reading the token files, and creates missing ones. */
  constructor(host: Host, baseDir: string, config: Config["tokens"]) {
    this.#host = host;
    this.#log = new RateLimitedLogger(host);
    this.#baseDir = baseDir;
    this.#config = config;
    this.#readAtMs = host.now();
    this.#clients = this.#read();
  }

  /** Resolves once the files are read. */
  get ready(): Promise<unknown> {
    return this.#clients;
  }

  /** The result of {@linkcode clientOf}, if that has just accepted the same header. */
  cachedClientOf({ headers }: Request, nowMs: number): GatewayClient | undefined {
    if (nowMs - this.#readAtMs >= rereadMs) return undefined;
    const header = headers.get("authorization");
    if (header === null || header.length > maxCachedLength) return undefined;
    return this.#cache.find((it) => isSameSecret(header, it.header))?.client;
  }

  /** Returns the client whose token the request carries, if any. */
  async clientOf(request: Request, nowMs: number): Promise<GatewayClient | undefined> {
    const token = bearerToken(request.headers);
    if (token === undefined) return undefined;
    if (nowMs - this.#readAtMs >= rereadMs) {
      this.#readAtMs = nowMs;
      this.#clients = this.#read();
      this.#cache = [];
    }
    const cache = this.#cache; // A result from before the next read must not outlive it.
    const header = request.headers.get("authorization")!;
    const client = (await this.#clients).get(tokenHashOf(token));
    if (client === undefined || cache.length >= maxCached) return client;
    if (!cache.some((it) => it.client === client)) cache.push({ header, client });
    return client;
  }

  /** Reads the tokens. A file without a valid token admits no client. */
  async #read(): Promise<ReadonlyMap<string, GatewayClient>> {
    const clients = new Map<string, GatewayClient>();
    for (const [name, { token, tokenPath, tokenHash, services }] of Object.entries(this.#config)) {
      const client = { name: `token:${name}`, services };
      if (tokenHash !== undefined) {
        for (const it of [tokenHash].flat()) clients.set(it, client);
        continue;
      }
      try {
        const text = token ?? await loadToken(this.#host, resolve(this.#baseDir, tokenPath!));
        clients.set(tokenHashOf(text), client);
      } catch (error) {
        const fields = { name, ...errorFields(error) };
        this.#log.say("warn", "Failed to read a gateway token", fields, name);
      }
    }
    return clients;
  }
}

type Jose = typeof import("jose");

/** Verifies a token. One without `kid` may match several keys, and each is tried. */
async function verify(
  jose: Jose,
  token: string,
  keys: JWTVerifyGetKey,
  checks: JWTVerifyOptions,
): Promise<JWTPayload> {
  try {
    return (await jose.jwtVerify(token, keys, checks)).payload;
  } catch (error) {
    if (!(error instanceof jose.errors.JWKSMultipleMatchingKeys)) throw error;
    for await (const key of error) {
      try {
        return (await jose.jwtVerify(token, key, checks)).payload;
      } catch (failure) {
        if (!(failure instanceof jose.errors.JWSSignatureVerificationFailed)) throw failure;
      }
    }
    throw new jose.errors.JWSSignatureVerificationFailed();
  }
}

/** Returns a token's unverified `iss`. Undefined if it is no JWT, as an API key with dots is not. */
function statedIssuer(jose: Jose, token: string): string | undefined {
  try {
    return jose.decodeJwt(token).iss;
  } catch {
    return undefined;
  }
}

/** True if a key that the issuer has published since the last fetch could verify the token. */
function mayNeedNewKey(jose: Jose, token: string, error: unknown): boolean {
  return error instanceof jose.errors.JWKSNoMatchingKey ||
    (error instanceof jose.errors.JWSSignatureVerificationFailed &&
      jose.decodeProtectedHeader(token).kid === undefined);
}

/**
 * Accepts the JSON Web Tokens of one issuer, as RFC 8725 advises: signed by one of its public keys,
 * for this audience, with a subject and an expiry. It leaves other issuers' tokens to the next
 * authenticator. jose is loaded for the first token.
 */
export function jwtClients(host: Host, config: NonNullable<Config["jwt"]>): Authenticate {
  const { issuer, audience, jwksUrl, claims, services } = config;
  const log = new RateLimitedLogger(host);
  let library: Promise<Jose> | undefined;
  let local: JWTVerifyGetKey | undefined;
  let remote: IssuerKeys | undefined;
  return async (request) => {
    const token = bearerToken(request.headers);
    if (token?.split(".").length !== 3) return undefined;
    const jose = await (library ??= import("jose"));
    if (statedIssuer(jose, token) !== issuer) return undefined;
    if (jwksUrl === undefined) local ??= jose.createLocalJWKSet({ keys: config.keys! });
    else remote ??= new IssuerKeys(host, jwksUrl, jose.createLocalJWKSet);
    const currentDate = new Date(host.wallTime());
    const checks = {
      issuer,
      audience,
      requiredClaims: ["sub", "exp"],
      clockTolerance,
      currentDate,
    };
    // Called only for a well-formed token, so that others cause no request to the issuer.
    const known: JWTVerifyGetKey = local ?? (async (...args) => (await remote!.current())(...args));
    const payload = await verify(jose, token, known, checks).catch(async (error) => {
      if (remote === undefined || !mayNeedNewKey(jose, token, error)) throw error;
      return await verify(jose, token, await remote.refresh(), checks);
    }).catch((error) => {
      // A client signs its user out on 401, so an unavailable issuer must not cause that status.
      const ofToken = /^ERR_(JW[TS]_|JWKS_(NO|MULTIPLE)_MATCHING|JOSE_(NOT|ALG)_)/.test(
        error?.code,
      );
      if (ofToken) throw unauthenticated(`invalid JWT: ${textOf(error)}`);
      log.say("warn", "Failed to verify a JWT", errorFields(error));
      const remedy = "Try again later.";
      throw new MycnetError("unavailable", "the JWT issuer's keys are unavailable", { remedy });
    });
    if (typeof payload.sub !== "string" || payload.sub === "") {
      throw unauthenticated('invalid JWT: "sub" must be a non-empty string');
    }
    const expiresAt = (payload.exp! + clockTolerance) * 1000;
    const passed = Object.entries(payload).filter(([name]) => claims.includes(name));
    return { name: `jwt:${payload.sub}`, services, claims: Object.fromEntries(passed), expiresAt };
  };
}
