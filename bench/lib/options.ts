/** What every bench can be told on its command line, and the sentence for one it cannot. */
import { parseArgs } from "node:util";

import { type Placement, placements } from "./cores.ts";

/** The transports that calls are measured over. */
export const transports = ["memory", "tcp", "tls"] as const;
/** One of {@linkcode transports}. */
export type BenchTransport = (typeof transports)[number];

/** What the bench of peers sets ours beside. */
export const peerNames = ["moleculer", "nats", "grpc", "erlang"] as const;
/** One of {@linkcode peerNames}. */
export type PeerName = (typeof peerNames)[number];

/** The kinds of request that overload is measured with. */
export const requestKinds = [
  "calls",
  "updates",
  "reads",
  "busyKey",
  "queries",
  "counts",
  "listings",
  "transactions",
  "jobs",
  "workflows",
] as const;
/** One of {@linkcode requestKinds}. */
export type RequestKind = (typeof requestKinds)[number];

/** Options of all benches; each reads those that mean something to it. */
export interface BenchOptions {
  /** How long a side is measured: in each round or in all together, as the benchmark says. */
  readonly seconds: number;
  /** How many turns each side takes. */
  readonly rounds: number;
  /** How many calls are under way at a time; one table row each. */
  readonly inFlight: readonly number[];
  /** Default: all. */
  readonly transports: readonly BenchTransport[];
  /** Where the two processes of a pair run. Default `apart`. */
  readonly placement: Placement;
  /** Whom to measure ours beside. Default: all. */
  readonly peers: readonly PeerName[];
  /** The requests that overload a cluster; one table row each. Default: all. */
  readonly kinds: readonly RequestKind[];
  /** Install peers that are missing, from the package registry of this machine. Default true. */
  readonly install: boolean;
  /** How long the soak lasts, or a disk is kept busy, in minutes. */
  readonly minutes: number;
  /** How many links the memory of a link is measured with. */
  readonly links: number;
  /** How often a process is started. */
  readonly starts: number;
  /** Sizes of simulated clusters; one table row each. */
  readonly members: readonly number[];
  /** How many crashes the first detection is averaged over, for each size. */
  readonly crashes: number;
  /** How many members are slow at a time; one table row each. */
  readonly slow: readonly number[];
  /** How many simulated runs of two minutes each row of slow members has. */
  readonly runs: number;
  /** How many real members a live cluster has. */
  readonly live: number;
  /** How many of a live cluster's three sclerotia are its seeds. */
  readonly seeds: number;
  /** How many busy loops run while a live cluster starts. */
  readonly busy: number;
  /** End once a live cluster has started. Default false. */
  readonly startOnly: boolean;
  /** Run a live cluster with the settings for detection within 5 s. Default false. */
  readonly fastDetection: boolean;
  /** The memory limit of each host, in MiB. */
  readonly limit: number;
  /** How many sessions, records or jobs are stored. */
  readonly size: number;
  /** The size of a file, in MiB. */
  readonly mebibytes: number;
  /** How many articles Conduit has. */
  readonly articles: number;
  /** Measure only tables, with each of these numbers of shards. Default: the whole bench. */
  readonly shards?: readonly number[];
  /** How many hosts a table has. */
  readonly hosts: number;
  /** Measure the previous release too. Default false. */
  readonly previous: boolean;
  /** The release to compare with. Default: the previous one. */
  readonly release?: number;
  /** The names of the rows to measure. Default: all. */
  readonly only?: readonly string[];
  /** Start hosts without the heap and allocator flags for their limit. Default false. */
  readonly noFlags: boolean;
  /** Print JSON instead of a table. Default false. */
  readonly json: boolean;
}

/** The options that neither a benchmark nor its command line sets. */
export const defaultOptions: BenchOptions = {
  seconds: 3,
  rounds: 10,
  inFlight: [1, 256],
  transports,
  placement: "apart",
  peers: peerNames,
  kinds: requestKinds,
  install: true,
  minutes: 3,
  links: 100,
  starts: 10,
  members: [10, 100, 1000, 10_000],
  crashes: 2000,
  slow: [1, 2, 4, 8, 16, 32],
  runs: 10,
  live: 32,
  seeds: 1,
  busy: 0,
  startOnly: false,
  fastDetection: false,
  limit: 384,
  size: 1_000_000,
  mebibytes: 1024,
  articles: 20_000,
  hosts: 3,
  previous: false,
  noFlags: false,
  json: false,
};

const flags = {
  seconds: { type: "string" },
  rounds: { type: "string" },
  inflight: { type: "string" },
  transports: { type: "string" },
  placement: { type: "string" },
  peers: { type: "string" },
  kinds: { type: "string" },
  "no-install": { type: "boolean" },
  minutes: { type: "string" },
  links: { type: "string" },
  starts: { type: "string" },
  members: { type: "string" },
  crashes: { type: "string" },
  slow: { type: "string" },
  runs: { type: "string" },
  live: { type: "string" },
  seeds: { type: "string" },
  busy: { type: "string" },
  "start-only": { type: "boolean" },
  "fast-detection": { type: "boolean" },
  limit: { type: "string" },
  size: { type: "string" },
  mebibytes: { type: "string" },
  articles: { type: "string" },
  shards: { type: "string" },
  hosts: { type: "string" },
  previous: { type: "boolean" },
  release: { type: "string" },
  only: { type: "string" },
  "no-flags": { type: "boolean" },
  json: { type: "boolean" },
} as const;

/** Reads options from arguments. @throws an error that says what an option takes. */
export function parseOptions(
  args: readonly string[],
  defaults: Partial<BenchOptions> = {},
): BenchOptions {
  const { values } = parseArgs({
    args: [...args],
    strict: true,
    options: flags,
  });
  const number = (name: string, text: string, least: number, most: number, whole = true) => {
    const value = Number(text);
    if (value >= least && value <= most && (!whole || Number.isInteger(value))) return value;
    throw new Error(`--${name}: a number from ${least} to ${most} expected, not "${text}"`);
  };
  const numbers = (name: string, text: string, least: number, most: number) =>
    text.split(",").map((it) => number(name, it, least, most));
  const choices = <T extends string>(name: string, text: string, known: readonly T[]) =>
    text.split(",").map((it) => {
      const found = known.find((one) => one === it);
      if (found !== undefined) return found;
      throw new Error(`--${name}: some of ${known.join(",")} expected, not "${it}"`);
    });
  const { seconds, rounds, inflight, links, starts, mebibytes, json } = values;
  const { members, crashes, slow, runs, live, seeds, busy, articles, shards } = values;
  return {
    ...defaultOptions,
    ...defaults,
    ...(seconds !== undefined && { seconds: number("seconds", seconds, 0.01, 600, false) }),
    ...(rounds !== undefined && { rounds: number("rounds", rounds, 1, 1000) }),
    ...(links !== undefined && { links: number("links", links, 1, 900) }),
    ...(starts !== undefined && { starts: number("starts", starts, 1, 1000) }),
    ...(inflight !== undefined && { inFlight: numbers("inflight", inflight, 1, 1024) }),
    ...(members !== undefined && { members: numbers("members", members, 3, 10_000) }),
    ...(crashes !== undefined && { crashes: number("crashes", crashes, 1, 100_000) }),
    ...(slow !== undefined && { slow: numbers("slow", slow, 1, 90) }),
    ...(runs !== undefined && { runs: number("runs", runs, 1, 1000) }),
    ...(live !== undefined && { live: number("live", live, 8, 128) }),
    ...(seeds !== undefined && { seeds: number("seeds", seeds, 1, 3) }),
    ...(busy !== undefined && { busy: number("busy", busy, 0, 100) }),
    ...(values.limit !== undefined && { limit: number("limit", values.limit, 192, 65_536) }),
    ...(values.size !== undefined && { size: number("size", values.size, 1000, 100_000_000) }),
    ...(mebibytes !== undefined && { mebibytes: number("mebibytes", mebibytes, 1, 65_536) }),
    ...(articles !== undefined && { articles: number("articles", articles, 1000, 10_000_000) }),
    ...(shards !== undefined && { shards: numbers("shards", shards, 1, 1024) }),
    ...(values.hosts !== undefined && { hosts: number("hosts", values.hosts, 3, 32) }),
    ...(values.previous && { previous: true }),
    ...(values.release !== undefined && { release: number("release", values.release, 5, 1000) }),
    ...(values.only !== undefined && { only: values.only.split(",") }),
    ...(values["no-flags"] && { noFlags: true }),
    ...(values["start-only"] && { startOnly: true }),
    ...(values["fast-detection"] && { fastDetection: true }),
    ...(values.transports !== undefined && {
      transports: choices("transports", values.transports, transports),
    }),
    ...(values.peers !== undefined && { peers: choices("peers", values.peers, peerNames) }),
    ...(values.kinds !== undefined && { kinds: choices("kinds", values.kinds, requestKinds) }),
    ...(values.placement !== undefined && {
      placement: choices("placement", values.placement, placements)[0],
    }),
    ...(values["no-install"] && { install: false }),
    ...(values.minutes !== undefined &&
      { minutes: number("minutes", values.minutes, 0.01, 10_000, false) }),
    ...(json !== undefined && { json }),
  };
}
