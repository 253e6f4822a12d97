/**
 * The plugin `removal`: removes nodes from the cluster, for good.
 *
 * What was removed is a set that only grows (protocols/removals.ts). Every node holds all of it, keeps
 * it in its folder, and refuses by it: links (peers/connections.ts), signatures and certificates
 * (identity/plugin.ts), requests for certificates (certificates/issuer.ts). Nodes compare their sets
 * whenever they are linked, and whoever hears something new compares with all it has a link to. So a
 * node that was away hears of it with its first link, and what an older file lacks comes back.
 *
 * Only full nodes may remove others, and the set counts only under the signature of one that is not
 * removed itself. Each signs all that it holds, and others pass on what a full node signed; so it
 * matters neither how long the certificate of whoever removed a node lasts, nor what becomes of that
 * one. What a removed full node says afterwards counts for nobody who has heard of its removal. Of two
 * that remove each other, both are out as soon as two full nodes have heard of one each.
 *
 * The gossip key is another after each removal. It is told over links alone, to whoever knows of an
 * earlier change and is no hyphae: the removed node could read what is gossiped, and has no links. Only
 * a full node's word for it counts.
 *
 *     GET  /api/v1/network/removal        who was removed
 *     GET  /api/v1/network/removal/{id}   what removing a node comes to
 *     POST /api/v1/network/removal        {"id", "certified"?, "unknown"?}
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { idProblem, isNodeId, isRecord, type Principal } from "@mycnet/protocols/identity";
import {
  type CertifiedName,
  checkRemovals,
  removalLimits,
  Removals,
  type RemovedNode,
} from "@mycnet/protocols/removals";
import { textOf } from "@mycnet/protocols/text";
import { X509Certificate } from "node:crypto";
import { z } from "zod";
import { type AdminRoutes, adminRoutes } from "../../core/contracts/admin.ts";
import {
  type Identity,
  identity,
  type Issuer,
  issuer,
  type NodeRemoval,
  nodeRemoval,
  nodesRemoved,
  refusedAsRemoved,
  type RemovalPlan,
  type RemovalResult,
  type RemoveOptions,
} from "../../core/contracts/identity.ts";
import { type GossipKeys, gossipKeys } from "../../core/contracts/membership.ts";
import { type Messenger, messenger } from "../../core/contracts/messenger.ts";
import { type HandoverHook, handoverHooks } from "../../core/contracts/node.ts";
import { linkDown, linkUp, type Peers, peers } from "../../core/contracts/peers.ts";
import { services } from "../../core/contracts/services.ts";
import { type HealthReport, healthSources } from "../../core/contracts/telemetry.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import type { Host } from "../../core/kernel/host.ts";
import { didYouMean } from "../../core/kernel/nearest.ts";
import { definePlugin, live, type Plugin } from "../../core/kernel/plugin.ts";
import { freeMethods } from "../../core/kit/free_methods.ts";
import { RareLog } from "../../core/kit/rare_log.ts";
import { nodePathsIn } from "../shared/state_files.ts";
import { fingerprint, namesIn } from "../shared/certificates/chain.ts";
import { handOver, removalHandoverMs } from "../../core/node/handover.ts";
import {
  type KeptRemovals,
  ownNames,
  readRemoved,
  type SignedRemovals,
  writeRemoved,
} from "../shared/removed_nodes.ts";
import { route, routeGroup } from "../shared/http/router.ts";

/** What a signature of the set is for, and for nothing else. */
const purpose = "mycnet removals 1";
/** Its name as a message. */
const name = "node.removals";
/** How long others have to answer, in ms. */
const answerMs = 5000;
/** How often one of the linked nodes is asked again, and a failed write tried again, in ms. */
const beatMs = 60_000;
/** Changes of the gossip key that are made at the same time differ in what is below this. */
const epochStep = 2 ** 20;
/** Far more than anybody removes nodes. */
const highestEpoch = 2 ** 52;
/** By how many changes another node may be ahead: none raises the number to where nobody can follow. */
const maxAhead = 10_000;

/** What a node that was removed is told. */
const comeBack =
  "to bring this machine back, delete its state folder and run `mycnet join` with a new token";
/** Of more nodes that were removed at once, only their number is logged. */
const maxLogged = 20;

const binary = (maxBytes: number) =>
  z.custom<Uint8Array>((it) => it instanceof Uint8Array && it.length <= maxBytes);
/** What two nodes say to each other, as request and as answer. */
const wordSchema = z.object({
  digest: z.string().max(64),
  // One that is out of range says nothing of the key; what was removed counts all the same.
  epoch: z.int().min(0).max(highestEpoch).catch(0),
  signed: z.tuple([binary(4 << 20), binary(64), z.array(binary(16 * 1024)).max(8)]).optional(),
  key: z.string().max(64).optional(),
});
type Word = z.infer<typeof wordSchema>;

/** The plugin. It is always present. */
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
    keys: live(gossipKeys),
    hooks: live(handoverHooks),
  },
  config: z.strictObject({}).meta({ "x-remote": [] }),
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
        hooks: needs.hooks,
        path,
        kept: path === undefined ? { removed: [], keyEpoch: 0 } : await readRemoved(path, host),
        keys: () => [...needs.keys][0],
        chains: () => new Map([...needs.services].flatMap((it) => [...it.chains()])),
      }),
    );
    contribute(healthSources, () => removal.health());
    contribute(adminRoutes, routesOf(removal, identity.removals));
    return removal;
  },
});

export default plugin;

/** What it works with. */
interface Parts {
  readonly host: Host;
  readonly identity: Identity;
  readonly issuer: Issuer;
  readonly peers: Peers;
  readonly messenger: Messenger;
  readonly hooks: Iterable<HandoverHook>;
  /** Where the set is kept; undefined: nowhere. */
  readonly path: string | undefined;
  /** What was kept there. */
  readonly kept: KeptRemovals;
  readonly keys: () => GossipKeys | undefined;
  /** The certificates of the nodes that are known, DER, by node. */
  readonly chains: () => ReadonlyMap<string, readonly Uint8Array[]>;
}

/** Permanently removes nodes and replicates the grow-only removal list. */
class Removal implements NodeRemoval, AsyncDisposable {
  static {
    freeMethods(this);
  }

  readonly #parts: Parts;
  readonly #log: RareLog;
  readonly #stop = new DisposableStack();
  /** What was found to differ from whom when it was asked last: two who cannot agree do not go on for ever. */
  readonly #asked = new Map<string, string>();
  #digest = { revision: -1, text: "" };
  /** The set as this node signed it, or, if it is no full node, as one did. */
  #signed: { readonly digest: string; readonly set: SignedRemovals } | undefined;
  /** Which change of the gossip key is known here, and which one is complete. */
  #epoch: number;
  #keptEpoch: number;
  /** The gossip key that is taking the place of another. */
  #nextKey: string | undefined;
  #isChangingKey = false;
  /** From a removal by this node until the key is another, whatever restarts come in between. */
  #owesKey: boolean;
  #isUnwritten = false;
  #writing: Promise<void> | undefined;
  #problem: string | undefined;

  constructor(parts: Parts) {
    const { host, messenger, kept, peers } = this.#parts = parts;
    this.#log = new RareLog(host);
    this.#signed = kept.signed && { digest: this.#digestNow, set: kept.signed };
    this.#epoch = this.#keptEpoch = kept.keyEpoch;
    this.#owesKey = kept.owesKey === true;
    const [self] = ownNames(parts.identity);
    if (self !== undefined && parts.identity.removals.isRemoved(self)) this.#tellRemoved();
    this.#stop.use(messenger.handle(name, (bytes, { from }) => this.#answer(bytes, from)));
    this.#stop.use(host.on(linkUp, ({ peer }) => {
      if (this.#hasAny) void this.#compare(peer.id);
    }));
    // Nobody else tells it: its links are cut, and it hears no gossip.
    this.#stop.use(host.on(refusedAsRemoved, () => {
      const [self] = ownNames(this.#parts.identity);
      if (self === undefined || this.#parts.identity.removals.isRemoved(self)) return;
      const { id, removals: count } = self;
      const own = { id, count: count + 1, keys: [], spared: [] };
      this.#removed(this.#parts.identity.removals.add([own], () => true));
    }));
    this.#stop.use(host.on(linkDown, ({ link }) => void this.#asked.delete(link.peer.id)));
    this.#stop.use(host.every(beatMs, () => {
      if (this.#problem !== undefined) this.#keep();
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
      type: this.#pathOf(id)?.[0]?.type ?? this.#parts.peers.get(id)?.type,
      isRemoved: this.#isOut(id),
      certified: this.#certifiedBy(id).map(({ id, type }) => ({ id, type })),
    };
  }

  async remove(id: string, options: RemoveOptions = {}): Promise<RemovalResult> {
    const { host, hooks, identity: { self, removals } } = this.#parts;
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
      const reason = await handOver(host, hooks, id, removalHandoverMs);
      if (reason !== undefined) {
        host.log.warn("Removing a node without a handover", { node: id, reason });
      }
    }
    // Who is out already is removed again only for more than that.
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
      this.#owesKey = true;
      this.#newKey();
      this.#removed(news);
      await this.#writing;
    }
    const heard = await this.#tellAll();
    const problem = this.#problem;
    return { ...plan, isRemoved: true, ...heard, ...problem === undefined ? {} : { problem } };
  }

  /** Whether this node was removed itself, and whether it will know of others after a restart. */
  health(): HealthReport {
    const { identity, path } = this.#parts;
    const { removals } = identity;
    const reason = removals.revision === 0 ? undefined : removals.refusal(ownNames(identity));
    if (reason !== undefined) {
      return { status: "unhealthy", reason: `${reason}; ${comeBack}` };
    }
    if (this.#problem === undefined) return { status: "healthy" };
    const problem = `cannot save the removal list to ${path}: ${this.#problem}`;
    return { status: "degraded", reason: problem };
  }

  /** Clusters that never removed anybody say nothing of it. */
  get #hasAny(): boolean {
    return this.#parts.identity.removals.revision > 0 || this.#epoch > 0;
  }

  /** Tells whether two nodes know the same. */
  get #digestNow(): string {
    const { removals } = this.#parts.identity;
    if (this.#digest.revision !== removals.revision) {
      const text = fingerprint(encode(removals.list));
      this.#digest = { revision: removals.revision, text };
    }
    return this.#digest.text;
  }

  #unknown(id: string): MycnetError {
    const known = [...this.#parts.chains().keys()];
    return new MycnetError(
      "unknown_peer",
      `unknown node "${id}"${didYouMean(id, known)}`,
      { remedy: "If the id is correct, pass --unknown to remove it anyway." },
    );
  }

  /** Who the certificates name under which a node says what it serves. */
  #pathOf(id: string): readonly CertifiedName[] | undefined {
    return namesOf(this.#parts.chains().get(id));
  }

  /** The keys that a node has or had, as far as is known here. */
  #keysOf(id: string): readonly string[] {
    const { issuer, identity: { credentials } } = this.#parts;
    const keys = new Set(this.#pathOf(id)?.slice(0, 1).map(({ key }) => key));
    try {
      const issued = credentials === undefined ? [] : issuer.issued();
      for (const it of issued) if (it.id === id) keys.add(it.key);
    } catch {
      // It has certified nobody, or cannot say whom.
    }
    return [...keys].slice(-removalLimits.keys);
  }

  /** Tells nodes that there are, linked or not, from invented ones. It is asked for thousands of ids at once. */
  #knownNow(): (id: string) => boolean {
    const { chains, peers } = this.#parts;
    let known: ReturnType<typeof chains> | undefined;
    return (id) => (known ??= chains()).has(id) || peers.get(id) !== undefined;
  }

  #isOut(id: string): boolean {
    return this.#parts.identity.removals.count(id) > (this.#pathOf(id)?.[0]?.removals ?? 0);
  }

  /** The nodes that have their certificate from another and are in good standing. */
  #certifiedBy(id: string): readonly CertifiedName[] {
    const { chains, identity: { removals } } = this.#parts;
    return [...chains().values()].flatMap((chain) => {
      const [node, ...above] = namesOf(chain)!;
      if (node === undefined || node.id === id || !above.some((it) => it.id === id)) return [];
      return removals.refusal([node, ...above]) === undefined ? [node] : [];
    });
  }

  #tellRemoved(): void {
    const { host, identity: { self } } = this.#parts;
    const fields = { node: self.id, remedy: comeBack };
    host.log.error("This node was removed from the cluster.", fields);
  }

  /** Something is known here now that was not. */
  #removed(ids: readonly string[]): void {
    const { host, identity: { self }, peers } = this.#parts;
    if (ids.length > maxLogged) {
      host.log.warn("Multiple nodes were removed from the cluster.", { count: ids.length });
    }
    for (const node of ids.length > maxLogged ? ids.filter((it) => it === self.id) : ids) {
      if (node === self.id) this.#tellRemoved();
      else host.log.warn("A node was removed from the cluster.", { node });
    }
    host.emit(nodesRemoved, ids);
    this.#keep();
    for (const { peer } of peers.links()) void this.#compare(peer.id, true);
  }

  /** Tells every node that is known, linked or not. */
  async #tellAll(): Promise<Pick<RemovalResult, "told" | "silent">> {
    const { messenger, peers } = this.#parts;
    const nodes = peers.ids().filter((id) => !this.#isOut(id));
    const told: string[] = [];
    const silent: string[] = [];
    const word = encode(this.#word(nothing));
    for await (const reply of messenger.scatter(name, word, { nodes, timeout: answerMs })) {
      (reply.ok ? told : silent).push(reply.node);
    }
    return { told: told.sort(), silent: silent.sort() };
  }

  /** Compares with a node, and takes over what it has and this one has not. Never rejects. */
  async #compare(id: string, isNews = false): Promise<void> {
    const { host, messenger, peers } = this.#parts;
    const word = isNews ? this.#word(nothing) : { digest: this.#digestNow, epoch: this.#epoch };
    try {
      const answer = await messenger.request(id, name, encode(word), { timeout: answerMs });
      const from = peers.link(id)?.peer;
      if (from !== undefined) this.#hear(readWord(answer), from);
    } catch (error) {
      host.log.debug("Failed to fetch the removal list from a node", {
        node: id,
        error: textOf(error),
      });
    }
  }

  #answer(bytes: Uint8Array, from: Principal): Uint8Array {
    const theirs = readWord(bytes);
    this.#hear(theirs, from);
    const word = this.#word(theirs);
    const differ = `${theirs.digest} ${theirs.epoch} ${word.digest} ${word.epoch}`;
    const isBehind = theirs.digest !== word.digest || theirs.epoch > word.epoch;
    if (isBehind && this.#asked.get(from.id) !== differ) {
      this.#asked.set(from.id, differ);
      void this.#compare(from.id);
    }
    const key = this.#nextKey ?? this.#parts.keys()?.keys[0];
    const isToKnow = from.type !== "hyphae" && theirs.epoch < word.epoch;
    return encode(isToKnow && key !== undefined ? { ...word, key } : word);
  }

  /** What this node knows, with the set where the other has another one. */
  #word({ digest: theirs }: Pick<Word, "digest">): Word {
    const digest = this.#digestNow;
    const word = { digest, epoch: this.#epoch };
    if (digest === theirs) return word;
    const { identity } = this.#parts;
    if (identity.self.type === "sclerotia") {
      const { self: { cluster }, removals } = identity;
      const body = encode({ purpose, cluster, removed: removals.list });
      this.#signed = { digest, set: { body, proof: identity.sign(body) } };
    }
    if (this.#signed === undefined) return word;
    const { body, proof: { signature, chain } } = this.#signed.set;
    return { ...word, signed: [body, signature, [...chain]] };
  }

  /** Takes over what another node knows. */
  #hear({ signed, epoch, key }: Word, from: Principal): void {
    const { identity } = this.#parts;
    if (signed !== undefined) {
      const [body, signature, chain] = signed;
      const set = { body, proof: { signature, chain } };
      const removed = this.#read(set, from);
      if (typeof removed === "string") {
        this.#log.say("warn", "Rejected a removal list from a node.", {
          node: from.id,
          reason: removed,
        }, from.id);
      } else {
        const news = identity.removals.add(removed, this.#knownNow());
        const digest = fingerprint(encode(new Removals(removed).list));
        if (digest === this.#digestNow) this.#signed = { digest, set };
        if (news.length > 0) this.#removed(news);
      }
    }
    const ring = this.#parts.keys();
    if (key === undefined || ring === undefined || from.type !== "sclerotia") return;
    if (epoch <= this.#epoch) return;
    if (epoch <= this.#epoch + maxAhead * epochStep) void this.#changeKey(epoch, key, ring);
    else {
      const node = from.id;
      this.#log.say("warn", "A node's gossip key epoch is too far ahead.", { node }, node);
    }
  }

  /** What a signed set says; a text: why it does not count. */
  #read({ body, proof }: SignedRemovals, from: Principal): readonly RemovedNode[] | string {
    const { identity } = this.#parts;
    const verdict = identity.verify(body, proof);
    if (!verdict.ok) return verdict.reason;
    const signer = verdict.principal ?? from;
    if (signer.type !== "sclerotia") return `"${signer.id}" is not a full node`;
    let said: unknown;
    try {
      said = decode(body);
    } catch {
      // Said below.
    }
    const isOurs = isRecord(said) && said.purpose === purpose &&
      said.cluster === identity.self.cluster;
    const removed = isOurs ? checkRemovals((said as { removed?: unknown }).removed) : undefined;
    // Of its own removal nobody says whom it spares.
    return removed?.filter(({ id }) => id !== signer.id) ?? "it is malformed";
  }

  /** Begins to gossip under another key, and tells it to the others. */
  #newKey(): void {
    const { host, keys } = this.#parts;
    const ring = keys();
    if (ring === undefined || ring.keys.length === 0) return;
    // Of changes at the same time the higher one counts, so they must differ.
    const epoch = (Math.floor(this.#epoch / epochStep) + 1 + host.random()) * epochStep;
    void this.#changeKey(Math.floor(epoch), host.randomBytes(32).toBase64(), ring);
  }

  /** Goes on with a change that a restart, of this node or of its gossip alone, has cut short. */
  #resumeKey(): void {
    const ring = this.#parts.keys();
    if (ring === undefined || this.#isChangingKey) return;
    if (this.#nextKey !== undefined) void this.#changeKey(this.#epoch, this.#nextKey, ring);
    else if (this.#owesKey) this.#newKey();
  }

  async #changeKey(epoch: number, key: string, ring: GossipKeys): Promise<void> {
    const { host } = this.#parts;
    this.#epoch = epoch;
    this.#nextKey = key;
    this.#isChangingKey = true;
    try {
      await ring.replace(key);
      if (this.#epoch !== epoch) return;
      this.#nextKey = undefined;
      // Not before: after a restart in between the key is asked for again.
      this.#keptEpoch = epoch;
      this.#owesKey = false;
      this.#keep();
    } catch (error) {
      host.log.debug("Gossip key rotation did not complete", { error: textOf(error) });
    } finally {
      if (this.#epoch === epoch) this.#isChangingKey = false;
    }
  }

  /** Writes down what is known now; one write at a time. */
  #keep(): void {
    this.#isUnwritten = true;
    this.#writing ??= this.#write().finally(() => this.#writing = undefined);
  }

  async #write(): Promise<void> {
    const { host, path, identity: { removals } } = this.#parts;
    while (this.#isUnwritten && path !== undefined) {
      this.#isUnwritten = false;
      const signed = this.#signed?.digest === this.#digestNow ? this.#signed.set : undefined;
      const kept = {
        removed: removals.list,
        signed,
        keyEpoch: this.#keptEpoch,
        owesKey: this.#owesKey,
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

/** Of somebody who knows nothing. */
const nothing = { digest: "" };

function readWord(bytes: Uint8Array): Word {
  try {
    return wordSchema.parse(decode(bytes));
  } catch (cause) {
    throw new MycnetError("invalid_argument", "malformed removal list message", {
      cause,
    });
  }
}

function namesOf(chain: readonly Uint8Array[] | undefined): readonly CertifiedName[] | undefined {
  return chain && namesIn(chain.map((der) => new X509Certificate(der)));
}

const body = z.strictObject({
  id: z.string().max(100),
  certified: z.boolean().optional(),
  unknown: z.boolean().optional(),
});

function routesOf(removal: NodeRemoval, removals: Removals): AdminRoutes {
  const path = "/api/v1/network/removal";
  return routeGroup(path, [
    route("GET", path, {
      summary: "Lists removed nodes.",
      view: "removals",
      handler: () => ({ removed: removals.list }),
    }),
    route("GET", `${path}/:id{.+}`, {
      summary: "Previews the effects of removing a node.",
      handler: ({ params }) => removal.plan(params.id),
    }),
    route("POST", path, {
      summary: "Permanently removes a node.",
      body,
      handler: ({ body: { id, ...options } }) => removal.remove(id, options),
    }),
  ]);
}
