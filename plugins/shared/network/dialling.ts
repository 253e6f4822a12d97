/**
 * Helpers for dialling. A connection attempt settles exactly once: by success, failure, timeout or
 * the caller's signal. Unless it succeeded, its work is aborted.
 */
import {
  codeOf,
  formatHostPort,
  type Host,
  MycnetError,
  parseHostPort,
  textOf,
} from "../../../core/mod.ts";
import { SlowHandshakeError } from "./handshake_timeout.ts";
import { isResourceExhausted } from "./listening.ts";
import { lookUpName } from "./name_lookup.ts";
import { nodeNet } from "../node/builtins.ts";

/** The address and limits of an attempt. */
export interface AttemptOptions {
  readonly host: Host;
  /** Named in errors. */
  readonly address: string;
  /** The caller's abort signal. */
  readonly signal: AbortSignal;
  readonly timeoutMs: number;
}

/** The handle with which a transport settles an attempt. */
export interface Attempt<T> {
  /** Aborts when the attempt has failed, for whatever reason. */
  readonly signal: AbortSignal;
  /**
   * Reports success. Returns false if it is too late, in which case the caller must dispose of the
   * value.
   */
  succeed(value: T): boolean;
  /** Reports that the peer has accepted the connection, and only a handshake remains. */
  connected(): void;
  /** Reports failure. */
  fail(error: unknown): void;
}

/** The codes with which dialling may fail. */
const dialCodes: readonly unknown[] = ["unreachable", "timeout", "aborted", "address_invalid"];

/**
 * Runs a connection attempt.
 * @throws {MycnetError} `aborted`, `timeout`, or the error that `fail` was given or `begin` threw.
 * That error is kept if it has a dial error code, becomes `overloaded` if this process is out of
 * resources, and otherwise becomes `unreachable`.
 */
export function attempt<T>(
  { host, address, signal, timeoutMs }: AttemptOptions,
  begin: (attempt: Attempt<T>) => void,
): Promise<T> {
  const { promise, resolve, reject } = Promise.withResolvers<T>();
  const failed = new AbortController();
  let settled = false;
  const settle = (): boolean => {
    if (settled) return false;
    settled = true;
    signal.removeEventListener("abort", aborted);
    timer[Symbol.dispose]();
    return true;
  };
  const fail = (error: unknown): void => {
    if (!settle()) return;
    failed.abort();
    reject(asDialError(error, address));
  };
  const succeed = (value: T): boolean => {
    if (!settle()) return false;
    resolve(value);
    return true;
  };
  const aborted = (): void =>
    fail(new MycnetError("aborted", `Dialling ${address} was aborted`, { cause: signal.reason }));
  let isConnected = false;
  const timer = host.after(timeoutMs, () => {
    const message = `${address} did not respond within ${Math.round(timeoutMs)} ms: check that ` +
      "the node is running, its address and any firewall, or raise node.connectionTimeout";
    fail(isConnected ? new SlowHandshakeError(message) : new MycnetError("timeout", message));
  });
  signal.addEventListener("abort", aborted, { once: true });
  if (signal.aborted) aborted();
  else {
    try {
      begin({ signal: failed.signal, succeed, fail, connected: () => void (isConnected = true) });
    } catch (error) {
      fail(error);
    }
  }
  return promise;
}

function asDialError(error: unknown, address: string): MycnetError {
  if (dialCodes.includes(codeOf(error)) && error instanceof Error) return error as MycnetError;
  const why = textOf(error);
  if (isResourceExhausted(error)) {
    // A local problem, so the error must not make callers avoid the peer.
    const message =
      `cannot dial ${address} because this process or machine is out of resources: ${why}. ` +
      "Raise the open file limit (ulimit -n), or open fewer files";
    return new MycnetError("overloaded", message, { cause: error });
  }
  return new MycnetError(
    "unreachable",
    `${address} cannot be reached: ${why}. Check that the node is running, its address and ` +
      "any firewall",
    { cause: error },
  );
}

/** The maximum number of addresses that are used for one name. */
const maxAddresses = 16;

/**
 * Resolves `host:port` to its current addresses, with literal hosts. Nothing is cached, because DNS
 * records change.
 * @throws {MycnetError} `unreachable` for a name that does not resolve, `timeout`, `aborted`.
 */
export async function resolveHostPort(
  target: string,
  options: Omit<AttemptOptions, "address">,
): Promise<readonly string[]> {
  const { host, port } = parseHostPort(target);
  if (host === "" || nodeNet().isIP(host.replace(/%.*$/, "")) !== 0) return [target];
  const found = await attempt<readonly string[]>({ ...options, address: target }, (attempt) => {
    lookUpName(options.host, host, "verbatim").then(attempt.succeed, (error) => {
      attempt.fail(
        new MycnetError(
          "unreachable",
          `cannot resolve ${host} (${error.code}): use a host name that resolves on this ` +
            "machine, or an IP address",
          { cause: error },
        ),
      );
    });
  });
  const hosts = new Set(found);
  return [...hosts].slice(0, maxAddresses).map((it) => formatHostPort(it, port));
}
