/**
 * Keeps a node from bootstrapping a Raft group before it has heard from its seeds.
 *
 * A node that has lost its Raft files, but is still set to bootstrap, would otherwise start a second,
 * empty group whenever the first one takes a moment to reach.
 */
import {
  type Discovery,
  type Host,
  type Peers,
  raceTimeout,
  type Spores,
} from "../../../../core/mod.ts";

/** A discovery source that is silent for this long may have seeds, in ms. */
const discoveryMs = 1000;

/** The ways in which a node learns of others. */
export interface Contacts {
  readonly peers: Peers;
  readonly sources: Iterable<Discovery>;
  readonly spores: Iterable<Spores>;
}

/** Waits for the first exchange of records with other nodes, unless this node knows of none. */
export async function untilFirstContact(host: Host, contacts: Contacts): Promise<void> {
  const { peers, sources, spores: [spores] } = contacts;
  const finding = Array.from(sources, (source) => mayHaveSeeds(host, source));
  const hasSeeds = (await Promise.all(finding)).includes(true);
  if (hasSeeds || peers.links().length > 0) await spores?.catchingUp();
}

async function mayHaveSeeds(host: Host, source: Discovery): Promise<boolean> {
  const asking = new AbortController();
  try {
    const found = source.discover(asking.signal).then((nodes) => nodes.length > 0);
    return await raceTimeout(host, discoveryMs, found, () => true);
  } catch {
    return true; // The node reports the source's failure elsewhere.
  } finally {
    asking.abort();
  }
}
