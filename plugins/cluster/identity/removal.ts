/**
 * The `removal` plugin: permanently removes nodes from the cluster.
 *
 * Removed nodes form a grow-only set (protocols/removals.ts). Every node stores the whole set in
 * its folder and checks links, signatures (plugin.ts) and certificate requests (renewal/issuer.ts)
 * against it. Nodes compare their sets when they link, and a node that learns something new
 * compares with all its peers. So a returning node learns of removals with its first link, and an
 * outdated file is repaired.
 *
 * Only full nodes may remove others, and a set is accepted only if signed by a full node that is
 * not removed. Each full node signs the whole set, and other nodes forward a signed copy. A removal
 * therefore does not depend on the certificate or the fate of the node that made it. Nodes that
 * know of a full node's removal ignore its later sets. If two nodes remove each other, both are out
 * once each removal has reached another full node.
 *
 * The gossip key is rotated after each removal. The new key travels only over links, because the
 * removed node can read gossip but has no links. It is sent to nodes with an older key epoch,
 * except hyphae, and is accepted only from full nodes. A full node without gossip cannot rotate the
 * key. It says so in its signed set, and the full nodes that learn a removal from that set do it.
 */
import { encode } from "@mycnet/protocols/codec";
import { idProblem, isNodeId, isRecord, type Principal } from "@mycnet/protocols/identity";
import {
  type CertifiedName,
  checkRemovals,
  removalLimits,
  Removals,
  type RemovedNode,
} from "@mycnet/protocols/removals";
import { X509Certificate } from "node:crypto";
import { z } from "zod";
import {
  adminRoutes,
  bindMethods,
  boundedInt,
  definePlugin,
  didYouMean,
  emptyConfig,
  type GossipKeys,
  gossipKeys,
  type HealthReport,
  healthSources,
  type Holder,
  holders,
  type Host,
  type Identity,
  identity,
  type Issuer,
  issuer,
  linkDown,
  linkUp,
  live,
  type Messenger,
  messenger,
  MycnetError,
  type NodeRemoval,
  nodeRemoval,
  nodesRemoved,
  type Peers,
  peers,
  type Plugin,
  RateLimitedLogger,
  refusedAsRemoved,
  type RemovalPlan,
  type RemovalResult,
  type RemoveOptions,
  services,
  spores,
  stringUpTo,
  textOf,
} from "../../../core/mod.ts";
import { nodePathsIn } from "../../shared/storage/state_files.ts";
import { fingerprint, namesIn } from "../../shared/certificates/chain.ts";
import { releaseNode, removalHandoverMs } from "../../../core/node/handover.ts";
import {
  type KeptRemovals,
  ownNames,
  readRemoved,
  type SignedRemovals,
  writeRemoved,
} from "../../shared/node/removed_nodes.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";
import { certifiedPath } from "../../shared/network/certified_path.ts";
import { binary, tryDecode } from "../../shared/encoding/decoding.ts";

/** Domain separator in the signed set, so that the signature is valid for nothing else. */
const purpose = "mycnet removals 1";
/** The request timeout. */
const answerMs = 5000;
/** How often a random peer is compared with, and a failed write is retried. */
const beatMs = 60_000;
/**
 * The epoch advances by this step per key rotation. The random remainder orders concurrent
 * rotations.
 */
const epochStep = 2 ** 20;
/** Allows far more rotations than any cluster has removals. */
const highestEpoch = 2 ** 52;
/**
 * How many rotations another node may be ahead. This stops a node from exhausting the epoch range.
 */
const maxAhead = 10_000;
/** The most rotations that are inferred from the removals. New nodes must still accept the epoch. */
const maxInferred = maxAhead / 2;

/** The remedy shown on a removed node. */
const comeBack =
  "to bring this machine back, delete its state folder and run `mycnet join` with a new token";
/** If more nodes are removed at once, only their number is logged. */
const maxLogged = 20;

/** The message that two nodes exchange, as both request and response. */
const messageSchema = z.lazy(() =>
  z.object({
    digest: stringUpTo(64),
    // An out-of-range epoch is ignored, but the removals in the message still apply.
    epoch: boundedInt(0, highestEpoch).catch(0),
    signed: z.tuple([binary(4 << 20), binary(64), z.array(binary(16 * 1024)).max(8)]).optional(),
    key: stringUpTo(64).optional(),
  })
);
type RemovalMessage = z.infer<typeof messageSchema>;
/** `defineMessage` refuses the names that the runtime reserves. */
const comparison = { name: "node.removals", schema: messageSchema, reply: messageSchema };

/** The contents of a signed set. */
interface RemovalSet {
  readonly removed: readonly RemovedNode[];
  /** The signer runs no gossip, so other full nodes must rotate the gossip key. */
  readonly needsRotation: boolean;
}

/** The removal plugin. It is always present. */
const plugin: Plugin<NodeRemoval> = definePlugin({
  name: "removal",
  summary: "Permanently removes nodes from the cluster and rejects removed nodes.",
  provides: nodeRemoval,
  needs: {
    identity,
    issuer,
    peers,
    messenger,
    services: live(services),
    spores: live(spores),
    keys: live(gossipKeys),
    holders: live(holders),
  },
  config: emptyConfig,
  async setup({ needs, host, own, contribute }): Promise<NodeRemoval> {
    const { identity, issuer, peers, messenger } = needs;
    const path = identity.dir && nodePathsIn(identity.dir).removed;
    const removal = own(
      new Removal({
        host,
        identity,
        peers,
        messenger,
        issuer,
        holders: needs.holders,
        path,
        kept: path === undefined ? { removed: [], keyEpoch: 0 } : await readRemoved(path, host),
        keys: () => [...needs.keys][0],
        chains: () => new Map([...needs.services].flatMap((it) => [...it.chains()])),
        lastChain: (id) =>
          [...needs.spores][0]?.table.tier("latent").get(`node/${id}`)?.spore.signed[2],
      }),
    );
    contribute(healthSources, () => removal.health());
    contribute(adminRoutes, removalRoutes(removal, identity.removals));
    return removal;
  },
});

export default plugin;

interface RemovalDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly issuer: Issuer;
  readonly peers: Peers;
  readonly messenger: Messenger;
  readonly holders: Iterable<Holder>;
  /** The file that stores the set, or undefined if it is not persisted. */
  readonly path: string | undefined;
  /** The contents of that file at startup. */
  readonly kept: KeptRemovals;
  readonly keys: () => GossipKeys | undefined;
  /** The DER certificate chains of known nodes, by node id. */
  readonly chains: () => ReadonlyMap<string, readonly Uint8Array[]>;
  /** The chain of a node's entry among the spores, which outlasts its service record. */
  readonly lastChain: (id: string) => readonly Uint8Array[] | undefined;
}

/** Permanently removes nodes and replicates the grow-only removal list. */
class Removal implements NodeRemoval, AsyncDisposable {
  static {
    bindMethods(this);
  }

  readonly #dependencies: RemovalDependencies;
  readonly #log: RateLimitedLogger;
  readonly #stop = new DisposableStack();
  /**
   * The last difference that triggered a comparison, by peer. It stops two nodes that cannot
   * converge from looping.
   */
  readonly #asked = new Map<string, string>();
  #digest = { revision: -1, text: "" };
  /** The set, signed by this node if it is a full node, and otherwise by another full node. */
  #signed: { readonly digest: string; readonly set: SignedRemovals } | undefined;
  /** The latest known key epoch, and the latest one whose rotation has completed. */
  #epoch: number;
  #storedEpoch: number;
  /** The gossip key that is being rotated in. */
  #nextKey: string | undefined;
  #isChangingKey = false;
  /** True from a removal until the key has been rotated. Persisted across restarts. */
  #isRotationDue: boolean;
  #isUnwritten = false;
  #writing: Promise<void> | undefined;
  #problem: string | undefined;

  constructor(dependencies: RemovalDependencies) {
    const { host, messenger, kept, peers } = this.#dependencies = dependencies;
    this.#log = new RateLimitedLogger(host);
    this.#signed = kept.signed && { digest: this.#currentDigest, set: kept.signed };
    this.#epoch = this.#storedEpoch = kept.keyEpoch;
    this.#isRotationDue = kept.owesKey === true;
    const [self] = ownNames(dependencies.identity);
    if (self !== undefined && dependencies.identity.removals.isRemoved(self)) this.#notifyRemoved();
    this.#stop.use(messenger.handle(comparison, (theirs, { from }) => this.#answer(theirs, from)));
    this.#stop.use(host.on(linkUp, ({ peer }) => {
      if (this.#hasAny) void this.#compare(peer.id);
    }));
    // A refused link is how a removed node finds out, since it has no links and hears no gossip.
    this.#stop.use(host.on(refusedAsRemoved, () => {
      const [self] = ownNames(this.#dependencies.identity);
      if (self === undefined || this.#dependencies.identity.removals.isRemoved(self)) return;
      const { id, removals: count } = self;
      const own = { id, count: count + 1, keys: [], spared: [] };
      this.#removed(this.#dependencies.identity.removals.add([own], () => true));
    }));
    this.#stop.use(host.on(linkDown, ({ link }) => void this.#asked.delete(link.peer.id)));
    this.#stop.use(host.every(beatMs, () => {
      if (this.#problem !== undefined) this.#persist();
      this.#resumeKey();
      const links = peers.links();
      const one = links[Math.floor(host.random() * links.length)];
      if (one !== undefined && this.#hasAny) void this.#compare(one.peer.id);
    }));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.dispose();
    await this.#writing;
  }

  plan(id: string): RemovalPlan {
    return {
      id,
      type: this.#pathOf(id)?.[0]?.type ?? this.#dependencies.peers.get(id)?.type,
      isRemoved: this.#isRemoved(id),
      certified: this.#certifiedBy(id).map(({ id, type }) => ({ id, type })),
    };
  }

  async remove(id: string, options: RemoveOptions = {}): Promise<RemovalResult> {
    const { host, holders, identity: { self, removals } } = this.#dependencies;
    if (!isNodeId(id)) throw new MycnetError("invalid_argument", idProblem("id", id));
    if (self.type !== "sclerotia") {
      const message = `"${self.id}" is a ${self.type}; only full nodes can remove nodes`;
      throw new MycnetError("permission_denied", message, {
        remedy: "Send the request to a full node (sclerotia).",
      });
    }
    if (id === self.id) {
      throw new MycnetError("invalid_argument", "a node cannot remove itself", {
        remedy:
          "Send the request to another full node. To take this node out temporarily, stop it.",
      });
    }
    const plan = this.plan(id);
    const { certified = false, unknown = false } = options;
    if (plan.type === undefined && !plan.isRemoved && !unknown) throw this.#unknown(id);
    if (!plan.isRemoved && plan.type === "sclerotia") {
      const reason = await releaseNode(host, holders, id, removalHandoverMs);
      if (reason !== undefined) {
        host.log.warn("Removing a node without a handover", { node: id, reason });
      }
    }
    // A removed node is removed again only if an option widens the removal.
    if (!plan.isRemoved || certified || unknown) {
      const node = this.#pathOf(id)?.[0];
      const spared = certified ? [] : this.#certifiedBy(id);
      const news = removals.add([{
        id,
        count: Math.max(removals.count(id), node?.removals ?? 0) + 1,
        keys: this.#keysOf(id),
        spared: spared.slice(0, removalLimits.spared),
      }], this.#knownNow());
      if (news.length === 0) {
        const message = `the removal list is full (${removals.list.length} nodes)`;
        throw new MycnetError("overloaded", message, {
          remedy: "Create a cluster with a new root CA, under which the removed nodes have no " +
            "certificates.",
        });
      }
      this.#isRotationDue = true;
      this.#newKey();
      this.#removed(news);
      await this.#writing;
    }
    const heard = await this.#sendToAll();
    const problem = this.#problem;
    return { ...plan, isRemoved: true, ...heard, ...problem === undefined ? {} : { problem } };
  }

  /** Unhealthy if this node was removed, and degraded if the list cannot be saved. */
  health(): HealthReport {
    const { identity, path } = this.#dependencies;
    const { removals } = identity;
    const reason = removals.revision === 0 ? undefined : removals.refusal(ownNames(identity));
    if (reason !== undefined) {
      return { status: "unhealthy", reason: `${reason}; ${comeBack}` };
    }
    if (this.#problem === undefined) return { status: "healthy" };
    const problem = `cannot save the removal list to ${path}: ${this.#problem}`;
    return { status: "degraded", reason: problem };
  }

  /** A cluster that never removed a node exchanges no messages. */
  get #hasAny(): boolean {
    return this.#dependencies.identity.removals.revision > 0 || this.#epoch > 0;
  }

  /** A digest of the current set, for comparison between nodes. */
  get #currentDigest(): string {
    const { removals } = this.#dependencies.identity;
    if (this.#digest.revision !== removals.revision) {
      const text = fingerprint(encode(removals.list));
      this.#digest = { revision: removals.revision, text };
    }
    return this.#digest.text;
  }

  #unknown(id: string): MycnetError {
    const known = [...this.#dependencies.chains().keys()];
    return new MycnetError(
      "unknown_peer",
      `unknown node "${id}"${didYouMean(id, known)}`,
      { remedy: "If the id is correct, pass --unknown to remove it anyway." },
    );
  }

  /** The names in the certificate chain of a node's service record, or else of its link. */
  #pathOf(id: string): readonly CertifiedName[] | undefined {
    const { chains, lastChain, peers, identity: { removals } } = this.#dependencies;
    // A node that reuses a removed one's id must not count as removed when it is only out of reach.
    const isReused = removals.count(id) > 0;
    return namesOf(chains().get(id)) ?? certifiedPath(peers.link(id)) ??
      (isReused ? namesOf(lastChain(id)) : undefined);
  }

  /** A node's current and former keys, as far as this node knows them. */
  #keysOf(id: string): readonly string[] {
    const { issuer, identity: { credentials } } = this.#dependencies;
    const keys = new Set(this.#pathOf(id)?.slice(0, 1).map(({ key }) => key));
    try {
      const issued = credentials === undefined ? [] : issuer.issued();
      for (const it of issued) if (it.id === id) keys.add(it.key);
    } catch {
      // This node has issued no certificates, or cannot list them.
    }
    return [...keys].slice(-removalLimits.keys);
  }

  /**
   * Returns a predicate that tells known nodes, linked or not, from invented ids. It is called for
   * thousands of ids, so it reads the chains once.
   */
  #knownNow(): (id: string) => boolean {
    const { chains, peers } = this.#dependencies;
    let known: ReturnType<typeof chains> | undefined;
    return (id) => (known ??= chains()).has(id) || peers.get(id) !== undefined;
  }

  #isRemoved(id: string): boolean {
    return this.#dependencies.identity.removals.count(id) > (this.#pathOf(id)?.[0]?.removals ?? 0);
  }

  /** The nodes whose certificates were issued by node `id` and are still accepted. */
  #certifiedBy(id: string): readonly CertifiedName[] {
    const { removals } = this.#dependencies.identity;
    return this.#knownPaths().flatMap(([node, ...above]) => {
      if (node === undefined || node.id === id || !above.some((it) => it.id === id)) return [];
      return removals.refusal([node, ...above]) === undefined ? [node] : [];
    });
  }

  /** The names in each known node's chain. A node without `services` is known only by its link. */
  #knownPaths(): (readonly CertifiedName[])[] {
    const chains = this.#dependencies.chains();
    const unlisted = this.#dependencies.peers.links().filter((it) => !chains.has(it.peer.id));
    return [
      ...Array.from(chains.values(), (it) => namesOf(it)!),
      ...unlisted.map((it) => certifiedPath(it) ?? []),
    ];
  }

  #notifyRemoved(): void {
    const { host, identity: { self } } = this.#dependencies;
    const fields = { node: self.id, remedy: comeBack };
    host.log.error("This node was removed from the cluster.", fields);
  }

  /** Logs, emits, persists and propagates newly learnt removals. */
  #removed(ids: readonly string[]): void {
    const { host, identity: { self }, peers } = this.#dependencies;
    if (ids.length > maxLogged) {
      host.log.warn("Multiple nodes were removed from the cluster.", { count: ids.length });
    }
    for (const node of ids.length > maxLogged ? ids.filter((it) => it === self.id) : ids) {
      if (node === self.id) this.#notifyRemoved();
      else host.log.warn("A node was removed from the cluster.", { node });
    }
    host.emit(nodesRemoved, ids);
    this.#persist();
    for (const { peer } of peers.links()) void this.#compare(peer.id, true);
  }

  /** Sends the set to every known node, linked or not. */
  async #sendToAll(): Promise<Pick<RemovalResult, "told" | "silent">> {
    const { messenger, peers } = this.#dependencies;
    const nodes = peers.ids().filter((id) => !this.#isRemoved(id));
    const told: string[] = [];
    const silent: string[] = [];
    const ours = this.#buildMessage(nothing);
    for await (const reply of messenger.scatter(comparison, ours, { nodes, timeout: answerMs })) {
      (reply.ok ? told : silent).push(reply.node);
    }
    return { told: told.sort(), silent: silent.sort() };
  }

  /** Compares sets with a node and merges its entries. Never rejects. */
  async #compare(id: string, isNews = false): Promise<void> {
    const { host, messenger, peers } = this.#dependencies;
    const ours = isNews
      ? this.#buildMessage(nothing)
      : { digest: this.#currentDigest, epoch: this.#epoch };
    try {
      const theirs = await messenger.request(id, comparison, ours, { timeout: answerMs });
      const from = peers.link(id)?.peer;
      if (from !== undefined) this.#merge(theirs, from);
    } catch (error) {
      host.log.debug("Failed to fetch the removal list from a node", {
        node: id,
        error: textOf(error),
      });
    }
  }

  #answer(theirs: RemovalMessage, from: Principal): RemovalMessage {
    this.#merge(theirs, from);
    const ours = this.#buildMessage(theirs);
    const differ = `${theirs.digest} ${theirs.epoch} ${ours.digest} ${ours.epoch}`;
    const isBehind = theirs.digest !== ours.digest || theirs.epoch > ours.epoch;
    if (isBehind && this.#asked.get(from.id) !== differ) {
      this.#asked.set(from.id, differ);
      void this.#compare(from.id);
    }
    const key = this.#nextKey ?? this.#dependencies.keys()?.keys[0];
    const isToKnow = from.type !== "hyphae" && theirs.epoch < ours.epoch;
    return isToKnow && key !== undefined ? { ...ours, key } : ours;
  }

  /** Builds this node's message. It includes the set only if the peer's digest differs. */
  #buildMessage({ digest: theirs }: Pick<RemovalMessage, "digest">): RemovalMessage {
    const digest = this.#currentDigest;
    const ours = { digest, epoch: this.#epoch };
    if (digest === theirs) return ours;
    const { identity } = this.#dependencies;
    if (identity.self.type === "sclerotia") {
      const { self: { cluster }, removals } = identity;
      const needsRotation = this.#isRotationDue && this.#dependencies.keys() === undefined;
      const body = encode({ purpose, cluster, removed: removals.list, needsRotation });
      this.#signed = { digest, set: { body, proof: identity.sign(body) } };
    }
    if (this.#signed === undefined) return ours;
    const { body, proof: { signature, chain } } = this.#signed.set;
    return { ...ours, signed: [body, signature, [...chain]] };
  }

  /** Merges another node's removals and gossip key. */
  #merge({ signed, epoch, key }: RemovalMessage, from: Principal): void {
    const { identity } = this.#dependencies;
    if (signed !== undefined) {
      const [body, signature, chain] = signed;
      const set = { body, proof: { signature, chain } };
      const said = this.#read(set, from);
      if (typeof said === "string") {
        this.#log.say("warn", "Rejected a removal list from a node.", {
          node: from.id,
          reason: said,
        }, from.id);
      } else {
        const { removed, needsRotation } = said;
        const news = identity.removals.add(removed, this.#knownNow());
        const digest = fingerprint(encode(new Removals(removed).list));
        if (digest === this.#currentDigest) this.#signed = { digest, set };
        if (news.length > 0 && needsRotation && identity.self.type === "sclerotia") {
          this.#isRotationDue = true;
          this.#newKey();
        }
        if (news.length > 0) this.#removed(news);
      }
    }
    const ring = this.#dependencies.keys();
    if (key === undefined || ring === undefined || from.type !== "sclerotia") return;
    if (epoch <= this.#epoch) return;
    if (epoch <= this.#epoch + maxAhead * epochStep) void this.#changeKey(epoch, key, ring);
    else {
      const node = from.id;
      this.#log.say("warn", "A node's gossip key epoch is too far ahead.", { node }, node);
    }
  }

  /** Verifies and decodes a signed set. Returns the reason as a string if it is rejected. */
  #read({ body, proof }: SignedRemovals, from: Principal): RemovalSet | string {
    const { identity } = this.#dependencies;
    const verdict = identity.verify(body, proof);
    if (!verdict.ok) return verdict.reason;
    const signer = verdict.principal ?? from;
    if (signer.type !== "sclerotia") return `"${signer.id}" is not a full node`;
    const said = tryDecode(body);
    const isOurs = isRecord(said) && said.purpose === purpose &&
      said.cluster === identity.self.cluster;
    const fields: { removed?: unknown; needsRotation?: unknown } = isOurs ? said : {};
    const removed = checkRemovals(fields.removed);
    if (removed === undefined) return "it is malformed";
    // Ignore the signer's own entry, so that it cannot choose which nodes its removal spares.
    const others = removed.filter(({ id }) => id !== signer.id);
    return { removed: others, needsRotation: fields.needsRotation === true };
  }

  /** Starts a rotation to a new random gossip key. */
  #newKey(): void {
    const { host, keys } = this.#dependencies;
    const ring = keys();
    if (ring === undefined || ring.keys.length === 0) return;
    // The higher of two concurrent rotations wins, so their epochs must differ.
    const epoch = (this.#nextRotation() + host.random()) * epochStep;
    void this.#changeKey(Math.floor(epoch), host.randomBytes(32).toBase64(), ring);
  }

  /**
   * Numbers the next rotation. Epochs come only from full nodes, so one that replaces all others
   * starts at zero, and surviving workers would ignore its keys as old. It does learn the removals
   * from them, and each earlier rotation followed a removal.
   */
  #nextRotation(): number {
    const { list } = this.#dependencies.identity.removals;
    const removals = list.reduce((sum, it) => sum + it.count, 0);
    return Math.max(Math.floor(this.#epoch / epochStep) + 1, Math.min(removals, maxInferred));
  }

  /** Resumes a rotation that was interrupted by a restart of this node or of its gossip. */
  #resumeKey(): void {
    const ring = this.#dependencies.keys();
    if (ring === undefined || this.#isChangingKey) return;
    if (this.#nextKey !== undefined) void this.#changeKey(this.#epoch, this.#nextKey, ring);
    else if (this.#isRotationDue) this.#newKey();
  }

  async #changeKey(epoch: number, key: string, ring: GossipKeys): Promise<void> {
    const { host } = this.#dependencies;
    this.#epoch = epoch;
    this.#nextKey = key;
    this.#isChangingKey = true;
    try {
      await ring.replace(key);
      if (this.#epoch !== epoch) return;
      this.#nextKey = undefined;
      // Persisted only after completion, so that a restart in between fetches the key again.
      this.#storedEpoch = epoch;
      this.#isRotationDue = false;
      this.#persist();
    } catch (error) {
      host.log.debug("Gossip key rotation did not complete", { error: textOf(error) });
    } finally {
      if (this.#epoch === epoch) this.#isChangingKey = false;
    }
  }

  /** Persists the current state, one write at a time. */
  #persist(): void {
    this.#isUnwritten = true;
    this.#writing ??= this.#write().finally(() => this.#writing = undefined);
  }

  async #write(): Promise<void> {
    const { host, path, identity: { removals } } = this.#dependencies;
    while (this.#isUnwritten && path !== undefined) {
      this.#isUnwritten = false;
      const signed = this.#signed?.digest === this.#currentDigest ? this.#signed.set : undefined;
      const kept = {
        removed: removals.list,
        signed,
        keyEpoch: this.#storedEpoch,
        owesKey: this.#isRotationDue,
      };
      try {
        await writeRemoved(path, kept, host);
        this.#problem = undefined;
      } catch (error) {
        this.#problem = textOf(error);
      }
    }
  }
}

/** A digest that matches no set, so that the whole set is sent. */
const nothing = { digest: "" };

function namesOf(chain: readonly Uint8Array[] | undefined): readonly CertifiedName[] | undefined {
  return chain && namesIn(chain.map((der) => new X509Certificate(der)));
}

const body = z.strictObject({
  id: stringUpTo(100),
  certified: z.boolean().optional(),
  unknown: z.boolean().optional(),
});

/** Returns the plugin's admin routes. */
export function removalRoutes(removal: NodeRemoval, removals: Removals) {
  const path = "/api/v1/network/removal";
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists removed nodes.",
      view: "removals",
      handler: () => ({ removed: removals.list }),
    }),
    typedRoute("GET", `${path}/:id{.+}`, {
      summary: "Previews the effects of removing a node.",
      handler: ({ params }) => removal.plan(params.id),
    }),
    typedRoute("POST", path, {
      summary: "Permanently removes a node.",
      body,
      handler: ({ body: { id, ...options } }) => removal.remove(id, options),
    }),
  ]);
}
