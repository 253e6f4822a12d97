/**
 * Finds and joins other members, retrying indefinitely.
 *
 * The candidates are the configured addresses, discovered nodes, and members known from this or an
 * earlier run, except those that left. While this node is the only member, it tries all of them
 * with exponential backoff. Otherwise it periodically tries a few that are missing: seeds that
 * never answered, and former members that are not alive. So a partition heals however long it
 * lasted.
 *
 * Failures degrade health in two cases:
 *
 * - This node is the only member and a known gossip address does not answer. A guessed address may
 *   belong to a node that does not gossip, so its failure is only logged once.
 * - A member uses a key that this node lacks, which means that one of them missed a key rotation.
 */
import type { SerfJoinReply, SerfMember } from "@mycnet/protocols/serf";
import { foreignKey } from "@mycnet/protocols/swim";
import {
  backoffMs,
  type DiscoveredNode,
  type Discovery,
  formatHostPort,
  type Host,
  parseHostPort,
  type PeerInfo,
  slowdownOf,
  type Timer,
} from "../../../../core/mod.ts";
import type { Layer } from "./layer.ts";
import { followDiscovery } from "../../../shared/node/follow_discovery.ts";
import { smallClusterNodes } from "../../../shared/node/cluster_size.ts";

/** The first retry delay while this is the only member. It doubles up to the reconnect interval. */
const firstRetryMs = 500;
/** Maximum addresses tried per round while this is the only member. */
const maxAtOnce = 16;
/** Maximum former members, and maximum seeds, tried per round while there are other members. */
const maxInCompany = 2;

/** In a large cluster a newly linked node gets time to join by itself, in ms per member. */
const graceMsPerMember = 100;
const maxGraceMs = 10_000;

/** The remedy for a missed key rotation. */
const keyRemedy =
  "unless that node was removed (`mycnet remove` lists removed nodes), run `mycnet keyring " +
  "list` on both. On the one whose key fewer members have, run `mycnet keyring install` and " +
  "`use` with the other's primary key; or copy the other's gossip.keyring to it, and restart it";

interface JoinerDependencies {
  readonly host: Host;
  readonly layer: Layer;
  /** This node's current gossip address, `host:port`. */
  readonly address: () => string;
  /** The candidates from the configuration, discovery and links. */
  readonly seeds: () => Candidates;
  /** Previously known members and their addresses. */
  readonly known: () => readonly (readonly [name: string, address: string])[];
  /**
   * The gossip addresses of removed and dial-out nodes.
   * A new node may use one, but failures there are ignored.
   */
  readonly removed?: () => readonly string[];
  readonly intervalMs: number;
  /** False while this node must not join, as after it has left. */
  readonly active: () => boolean;
  /** Runs a call into the machines. */
  readonly enter: (run: () => void) => void;
}

/** Joins configured, discovered and previously known members, retrying with backoff. */
export class Joiner implements Disposable {
  readonly #dependencies: JoinerDependencies;
  /** Seeds that answered since this node was last alone. */
  readonly #reached = new Set<string>();
  #timer: Timer | undefined;
  #graceTimer: Timer | undefined;
  /** Consecutive rounds as the only member. It sets the backoff. */
  #rounds = 0;
  #busy = false;
  #ended = false;
  #tried: readonly string[] = [];
  /** The candidate addresses that are only guesses. */
  #guesses: ReadonlySet<string> = new Set();
  #guessLogged = false;
  #problem: string | undefined;
  #keyProblem: string | undefined;

  constructor(dependencies: JoinerDependencies) {
    this.#dependencies = dependencies;
  }

  /** Why this node cannot join the members that it was given, or undefined. */
  get trouble(): string | undefined {
    return this.#keyProblem ?? (this.#alone ? this.#problem : undefined);
  }

  /** Starts a round at once and resets the backoff. Called when a join may succeed now. */
  start(): void {
    if (this.#ended) return;
    this.#rounds = 0;
    this.#timer?.[Symbol.dispose]();
    this.#timer = undefined;
    if (!this.#busy) this.#round();
  }

  /**
   * A node that is not a member has linked. It may be the way into another half of the cluster, but
   * mostly it is about to join, and a needless push/pull is expensive in a large cluster, or
   * for a node that is starved of CPU.
   */
  strangerLinked(): void {
    const { host, layer: { swim: { liveCount } } } = this.#dependencies;
    const slowdown = slowdownOf(host);
    if (liveCount <= smallClusterNodes && slowdown === 1) return this.start();
    if (this.#ended) return;
    const graceMs = slowdown * Math.min(maxGraceMs, graceMsPerMember * liveCount);
    this.#graceTimer ??= host.after(graceMs, () => {
      this.#graceTimer = undefined;
      this.start();
    });
  }

  [Symbol.dispose](): void {
    this.#ended = true;
    this.#graceTimer?.[Symbol.dispose]();
    this.#timer?.[Symbol.dispose]();
  }

  get #alone(): boolean {
    return this.#dependencies.layer.swim.liveCount <= 1;
  }

  #round(): void {
    const { host, layer, enter, active } = this.#dependencies;
    this.#timer = undefined;
    if (this.#ended || !active()) return;
    const alone = this.#alone;
    const targets = alone ? this.#initialTargets() : this.#missing();
    if (targets.length === 0) {
      this.#problem = this.#keyProblem = undefined;
      return this.#scheduleRound(alone);
    }
    this.#busy = true;
    this.#tried = targets;
    const done = ({ contacted, errors }: SerfJoinReply) => {
      this.#busy = false;
      if (this.#ended) return;
      for (const address of this.#tried) if (!(address in errors)) this.#reached.add(address);
      const removed = new Set(this.#dependencies.removed?.());
      const failures = Object.entries(errors).filter(([address]) => !removed.has(address));
      this.#diagnoseKeys(failures);
      this.#problem = contacted > 0 ? undefined : this.#diagnose(failures);
      this.#scheduleRound(this.#alone);
    };
    enter(() => layer.protocol.join(targets, host.now(), { done }));
  }

  /** The health problem that these failures indicate, if any. */
  #diagnose(errors: readonly (readonly [address: string, reason: string])[]): string | undefined {
    const first = errors.find(([address]) => !this.#guesses.has(address));
    if (first !== undefined) return `failed to join any member; ${first[0]}: ${first[1]}`;
    if (errors.length > 0 && this.#alone && !this.#guessLogged) {
      this.#guessLogged = true;
      this.#dependencies.host.log.info(
        "No member responded at the guessed gossip address; retrying.",
        {
          address: errors[0]![0],
          reason: errors[0]![1],
          remedy: "If a member should be there, list its gossip address in the join option.",
        },
      );
    }
    return undefined;
  }

  /** Detects failures caused by an unknown gossip key. */
  #diagnoseKeys(errors: readonly (readonly [address: string, reason: string])[]): void {
    const address = errors.find(([, why]) => why.includes(foreignKey))?.[0];
    const known = this.#keyProblem !== undefined;
    this.#keyProblem = address === undefined
      ? undefined
      : `${address} uses a gossip key that this node does not have, so one of the two missed a key ` +
        `rotation: ${keyRemedy}`;
    if (address === undefined || known) return;
    this.#dependencies.host.log.warn(
      "Other members use a gossip key that this node does not have.",
      {
        address,
        remedy: keyRemedy,
      },
    );
  }

  #scheduleRound(alone: boolean): void {
    const { host, intervalMs } = this.#dependencies;
    const initial = alone ? firstRetryMs : intervalMs;
    this.#rounds = alone ? this.#rounds + 1 : 0;
    // Jitter, so that the nodes of a cluster that lost power do not retry in lockstep.
    const backoff = { initial, cap: intervalMs, least: 0.5 };
    const waitMs = backoffMs(backoff, Math.max(0, this.#rounds - 1), host.random());
    this.#timer = host.after(slowdownOf(host) * waitMs, () => this.#round());
  }

  /** The targets while this is the only member: a random sample of all candidates. */
  #initialTargets(): string[] {
    const { address, seeds, known } = this.#dependencies;
    this.#reached.clear();
    const { told, guessed } = seeds();
    const sure = new Set([...told, ...known().map(([, at]) => at)]);
    this.#guesses = new Set(guessed).difference(sure);
    const all = sure.union(this.#guesses);
    all.delete(address());
    return this.#sample([...all], maxAtOnce);
  }

  /** The targets while there are other members: a random sample of the missing ones. */
  #missing(): string[] {
    const { address, layer, seeds, known } = this.#dependencies;
    const { swim } = layer;
    const { told, guessed } = seeds();
    const silent = [...new Set([...told, ...guessed])].filter((it) =>
      it !== address() && !this.#reached.has(it) && swim.memberAt(it) === undefined
    );
    const lost = known()
      .filter(([name, at]) => {
        const state = layer.member(name)?.state;
        return state !== "alive" && state !== "suspect" && state !== "left" &&
          swim.memberAt(at) === undefined;
      })
      .map(([, at]) => at);
    const chosen = [...this.#sample(silent, maxInCompany), ...this.#sample(lost, maxInCompany)];
    return [...new Set(chosen)];
  }

  /** A random sample of at most `count` addresses. */
  #sample(from: readonly string[], count: number): string[] {
    const { host } = this.#dependencies;
    const left = [...from];
    const chosen: string[] = [];
    while (left.length > 0 && chosen.length < count) {
      chosen.push(left.splice(Math.floor(host.random() * left.length), 1)[0]!);
    }
    return chosen;
  }
}

// Candidate gossip addresses from discovery.
//
// Discovery sources mostly report link addresses. A source that knows a node's gossip address puts
// it in the metadata key `gossip`. For other nodes the port is guessed, assuming that they are
// configured like this one.

/** Maximum addresses used per source, for known and for guessed ones. */
const maxAddresses = 256;

/** Maps a link port to the corresponding gossip port, or undefined if there is none. */
type GossipPortMapping = (linkPort: number) => number | undefined;

/** Gossip addresses to try. */
export interface Candidates {
  /** Addresses given by the configuration, a discovery source or the node itself. */
  readonly told: readonly string[];
  /** Addresses derived from a link port. */
  readonly guessed: readonly string[];
}

/** The candidate addresses of a discovered node. Never throws. */
export function candidatesOf(node: DiscoveredNode, gossipPort: GossipPortMapping): Candidates {
  const told = node.metadata?.gossip;
  return told === undefined
    ? { told: [], guessed: guessedFrom(node.addresses, gossipPort) }
    : { told: [told], guessed: [] };
}

/** Guesses gossip addresses from link addresses. Never throws. */
function guessedFrom(addresses: readonly string[], gossipPort: GossipPortMapping): string[] {
  const found = new Set<string>();
  for (const address of addresses) {
    try {
      const { host, port } = parseHostPort(address.replace(/^[a-z][a-z0-9+.-]*:\/\//, ""));
      const beside = gossipPort(port);
      if (host !== "" && beside) found.add(formatHostPort(host, beside));
    } catch {
      // Not an address that gossip can use.
    }
  }
  return [...found];
}

interface FollowDependencies {
  readonly host: Host;
  readonly source: Discovery;
  /** The id of this node, which is left out. */
  readonly self: string;
  /** Guesses the port of nodes that report no gossip address. */
  readonly gossipPort: GossipPortMapping;
  /** Called with the whole list, initially and at every change. */
  readonly found: (candidates: Candidates) => void;
}

/** Watches a discovery source until disposed of. */
export function followSource(dependencies: FollowDependencies): Disposable {
  const { host, source, self, gossipPort, found } = dependencies;
  return followDiscovery(host, source, (nodes) => {
    const others = nodes.filter(({ id }) => id !== self);
    const all = others.map((it) => candidatesOf(it, gossipPort));
    const bounded = (addresses: string[]) => [...new Set(addresses)].slice(0, maxAddresses);
    found({
      told: bounded(all.flatMap(({ told }) => told)),
      guessed: bounded(all.flatMap(({ guessed }) => guessed)),
    });
  });
}

// Candidate gossip addresses from links.
//
// A peer that is not a member is tried at the gossip address in its hello. The link may predate the
// peer's gossip, so without that address the port is guessed. Guesses for a peer are dropped once
// it is a member or has reported its address.

/** Maximum linked non-members that are tried. One is enough to reach the others. */
const maxStrangers = 16;

/** The inputs of {@linkcode candidatesNow}. */
interface CandidateSources {
  readonly peers: readonly PeerInfo[];
  /** The candidates from discovery, one entry per source. */
  readonly found: Iterable<Candidates>;
  /** A node's state in gossip, or undefined if it is unknown. */
  readonly stateOf: (id: string) => SerfMember["state"] | undefined;
  readonly gossipPort: GossipPortMapping;
}

/** Whether a peer should be a member but is unknown to gossip or considered dead. */
export function isMissingMember(
  type: PeerInfo["type"],
  state: SerfMember["state"] | undefined,
): boolean {
  return type !== "hyphae" && (state === undefined || state === "dead");
}

/** Combines the candidates from discovery and from linked non-members. */
export function candidatesNow({ peers, found, stateOf, gossipPort }: CandidateSources): Candidates {
  const told = new Set<string>();
  const guessed = new Set<string>();
  for (const source of found) {
    for (const address of source.told) told.add(address);
    for (const address of source.guessed) guessed.add(address);
  }
  const settled: string[] = [];
  let strangers = 0;
  for (const { id, type, addresses, links, gossipAddress } of peers) {
    if (links.length === 0) continue;
    const beside = guessedFrom(addresses, gossipPort);
    const stranger = isMissingMember(type, stateOf(id));
    if (!stranger || gossipAddress !== undefined) settled.push(...beside);
    if (!stranger || strangers++ >= maxStrangers) continue;
    if (gossipAddress !== undefined) told.add(gossipAddress);
    else for (const address of beside) guessed.add(address);
  }
  for (const address of settled) guessed.delete(address);
  return { told: [...told], guessed: [...guessed] };
}
