/**
 * A DNS stub resolver. It uses UDP, and TCP for truncated responses.
 *
 * Each query has its own socket and id, so an off-path attacker must guess 32 bits to spoof a
 * response.
 */
import { createSocket } from "node:dgram";
import { isIPv6 } from "node:net";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import type { DnsAnswer, DnsQuestion, DnsType } from "./message.ts";
import {
  codeOf,
  formatHostPort,
  type Host,
  type HostPort,
  MycnetError,
  onAbort,
  withTimeout,
} from "../../../core/mod.ts";

/** The timeout of one query, and the attempts per server, since packets get lost. */
const queryTimeoutMs = 2000;
const rounds = 2;
/** resolv.conf(5) caps `ndots` at this value. */
const maxNdots = 15;

/** Loads the message format. Its library is slow to load, and a node's start must not wait for it. */
const messageFormat = lazyModule(() => import("./message.ts"));

/** True for a valid DNS name: labels of 1 to 63 characters, at most 253 in total. */
export function isDnsName(name: string): boolean {
  return name.length <= 254 &&
    /^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?(\.(?=.)|\.?$))+$/i.test(name);
}

/** The system's name servers and search domains. */
export interface SystemResolver {
  readonly servers: readonly HostPort[];
  readonly search: readonly string[];
  /** A name with fewer dots is tried with the search domains first. */
  readonly ndots: number;
}

/** Parses /etc/resolv.conf (resolv.conf(5)). */
export function parseResolvConf(text: string): SystemResolver {
  const servers: HostPort[] = [];
  let search: readonly string[] = [];
  let ndots = 1;
  for (const line of text.split("\n")) {
    const [word, ...rest] = line.trim().split(/\s+/);
    if (word === "nameserver" && rest[0]) servers.push({ host: rest[0], port: 53 });
    if (word === "search" || word === "domain") search = rest.slice(0, 32);
    if (word === "options") {
      const found = rest.findLast((it) => /^ndots:\d+$/.test(it));
      if (found !== undefined) ndots = Math.min(Number(found.slice(6)), maxNdots);
    }
  }
  return { servers: servers.slice(0, 3), search, ndots };
}

/** The fully qualified candidates for a name, in the order in which to try them. */
export function qualifiedNames(name: string, { search, ndots }: SystemResolver): readonly string[] {
  if (name.endsWith(".")) return [name];
  const below = search.map((it) => `${name}.${it.replace(/\.$/, "")}`);
  return name.split(".").length > ndots ? [name, ...below] : [...below, name];
}

/** A name server's error response, such as SERVFAIL, to a question about one name. */
class ErrorResponse extends MycnetError {
  readonly question: string;

  constructor(question: string, message: string) {
    super("unavailable", message);
    this.question = question;
  }
}

/**
 * Tries the names of the search list in order, and returns the first records found. An error response
 * for one name does not end the search. Unreachable servers do, since every name would time out.
 * @throws the first error response if no name has records.
 */
export async function searchDomains<T>(
  name: string,
  system: SystemResolver,
  recordsOf: (name: string) => Promise<readonly T[]>,
): Promise<readonly T[]> {
  let failure: ErrorResponse | undefined;
  for (const candidate of qualifiedNames(name, system)) {
    try {
      const records = await recordsOf(candidate);
      if (records.length > 0) return records;
    } catch (error) {
      // A failure for the target of an SRV record means that this name does exist.
      if (!(error instanceof ErrorResponse) || error.question !== candidate) throw error;
      failure ??= error;
    }
  }
  if (failure !== undefined) throw failure;
  return [];
}

/**
 * Queries the servers in order until one answers. @throws the last error response, or else the last
 * failure.
 */
export async function ask(
  host: Host,
  servers: readonly HostPort[],
  name: string,
  type: DnsType,
  signal: AbortSignal,
): Promise<DnsAnswer> {
  let failure: unknown;
  let response: ErrorResponse | undefined;
  for (let round = 0; round < rounds; round++) {
    for (const server of servers) {
      const question = { id: Math.floor(host.random() * 65_536), name, type };
      const what = `the name server ${formatHostPort(server.host, server.port)}`;
      try {
        const answer = await withTimeout(
          { host, ms: queryTimeoutMs, what, signal },
          async (signal) => {
            const short = await overUdp(server, question, signal);
            return short.truncated ? await overTcp(server, question, signal) : short;
          },
        );
        if (answer.code === 0 || answer.code === 3) return answer;
        const why = answer.code === 5
          ? "refused the query for"
          : `returned error code ${answer.code} for`;
        response = new ErrorResponse(name, `${what} ${why} ${name}`);
      } catch (error) {
        if (signal.aborted) throw error;
        failure = codeOf(error) === "timeout" ? error : new MycnetError(
          "unavailable",
          `${what} could not be queried for ${name}`,
          { cause: error },
        );
      }
    }
  }
  throw response ?? failure;
}

/** Queries over UDP. Ignores packets that do not answer the query, since anyone can send them. */
async function overUdp(
  { host, port }: HostPort,
  question: DnsQuestion,
  signal: AbortSignal,
): Promise<DnsAnswer> {
  const { decodeDnsAnswer, encodeDnsQuestion } = await messageFormat();
  signal.throwIfAborted();
  const socket = createSocket(isIPv6(host) ? "udp6" : "udp4");
  return await new Promise<DnsAnswer>((resolve, reject) => {
    signal.addEventListener("abort", () => reject(signal.reason), { once: true });
    socket.on("error", reject);
    socket.on("message", (bytes: Uint8Array, from) => {
      if (from.port !== port) return;
      const answer = decodeDnsAnswer(bytes, question);
      if (answer !== undefined) resolve(answer);
    });
    socket.send(encodeDnsQuestion(question), port, host, (error) => error && reject(error));
  }).finally(() => socket.close());
}

async function overTcp(
  { host, port }: HostPort,
  question: DnsQuestion,
  signal: AbortSignal,
): Promise<DnsAnswer> {
  const { decodeDnsAnswer, encodeDnsQuestion } = await messageFormat();
  using connection = await Deno.connect({ hostname: host, port, signal });
  using _closing = onAbort(signal, () => connection.close());
  const message = encodeDnsQuestion(question);
  const framed = new Uint8Array([message.length >> 8, message.length & 255, ...message]);
  for (let sent = 0; sent < framed.length;) sent += await connection.write(framed.subarray(sent));
  const [high, low] = await read(connection, 2);
  const answer = decodeDnsAnswer(await read(connection, high! << 8 | low!), question);
  if (answer === undefined || answer.truncated) {
    throw new TypeError("invalid or truncated DNS response");
  }
  return answer;
}

/** Reads exactly `length` bytes. */
async function read(from: Deno.Conn, length: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  for (let at = 0; at < length;) {
    const count = await from.read(bytes.subarray(at));
    if (count === null) throw new TypeError("the server closed the connection");
    at += count;
  }
  return bytes;
}
