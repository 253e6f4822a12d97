/**
 * The service directory: this node's view of which node offers which services.
 *
 * Each node has one record, a latent spore of kind `services` that only its owner writes. Records
 * are signed, versioned, replicated and expired like any spore (plugins/spores). This file indexes
 * them by service. A node that has said goodbye gets no calls, although its spore stays for a
 * while. A record that is larger than a spore continues in further ones (record_bodies.ts).
 *
 * A record is stored and forwarded as its owner signed it. But this node uses only the services
 * that its own policy lets the owner serve, regardless of which node forwarded the record.
 *
 * A service that this node has withdrawn stays visible to its own calls until it has drained,
 * because in-flight calls on a stopping node may need its other services.
 */
import { defined, encode } from "@mycnet/protocols/codec";
import type { Actor } from "@mycnet/protocols/policy";
import { type HeldSpore, ownerOf } from "@mycnet/protocols/spore";
import type {
  Host,
  Policy,
  ServiceDescription,
  ServiceListing,
  ServiceRecord,
  Spores,
} from "../../../../core/mod.ts";
import { serviceKindOf } from "./name_clash.ts";
import type { Offer, Offers } from "./offers.ts";
import { encodeRecord, type RecordContent } from "./record_bodies.ts";
import { publishRecord, type WholeRecord, wholeRecord } from "./whole_record.ts";
import { nodeDetails } from "../rules/node_details.ts";
import { signerOf } from "../../../shared/node/actors.ts";
import { type DirectoryRecord, partKind } from "../../../shared/calls/service_record.ts";

/** The maximum number of denied nodes listed in an error. */
const maxDenied = 5;
const kind = "services";

interface Entry {
  readonly source: HeldSpore;
  readonly whole: WholeRecord;
  /** Without the services that its owner may not serve. */
  record: ServiceRecord;
  /** Names of services that its owner may not serve. */
  denied: readonly string[];
  /** The owner said goodbye. */
  left: boolean;
}

interface DirectoryDependencies {
  readonly host: Host;
  readonly spores: Spores;
  /** This node's id and its initial addresses. */
  readonly self: string;
  readonly addresses: readonly string[];
  /** The metadata of a node without a certificate, which stand in for its tags from the start. */
  readonly metadata?: RecordContent["metadata"];
  /** Decides which nodes may serve which services. */
  readonly policy: Policy;
  /** Runs after every change of a node's services or addresses. */
  readonly changed: (record: ServiceRecord, gone: boolean) => void;
}

/** Returns the permission that an offer needs. */
export function offerKindOf({ session, workflow }: ServiceDescription): "host" | "serve" {
  return session || workflow ? "host" : "serve";
}

/** The key of a node's record among the spores. */
function recordKey(node: string): string {
  return `${kind}/${node}`;
}

/** The service directory: an index of the services that each known node offers. */
export class Directory implements Offers {
  revision = 0;
  readonly #host: Host;
  readonly #spores: Spores;
  readonly #policy: Policy;
  readonly #changed: (record: ServiceRecord, gone: boolean) => void;
  readonly #held = new Map<string, Entry>();
  readonly #serving = new Map<string, Map<string, Offer>>();
  #own: DirectoryRecord;
  /** What this node has last published. */
  #content: RecordContent;
  /** Services that this node has withdrawn from its record, and that are still draining. */
  readonly #leaving = new Map<string, ServiceDescription>();

  /** Publishes a record without services. */
  constructor({ host, spores, self, addresses, metadata, policy, changed }: DirectoryDependencies) {
    this.#host = host;
    this.#spores = spores;
    this.#policy = policy;
    this.#changed = changed;
    this.#content = { addresses, services: [], metadata };
    const body = encode(defined(this.#content));
    this.#own = spores.publish({ kind, subject: self, body, bound: true }).value as ServiceRecord;
  }

  get size(): number {
    return this.#held.size + 1;
  }

  /** The counts of received records, by outcome. */
  get counts(): { readonly merged: number; readonly refused: number; readonly dropped: number } {
    return this.#spores.table.countsOf(kind);
  }

  /** This node's own record. */
  get own(): ServiceRecord {
    return this.#own;
  }

  /**
   * Updates this node's record.
   * @throws {MycnetError} `too_large` beyond the directory's limits. Nothing is changed then.
   */
  publish(change: Partial<RecordContent>): void {
    const content = { ...this.#content, ...change };
    const bodies = encodeRecord(content);
    const before = this.#content;
    // A listener may publish again.
    this.#content = content;
    try {
      publishRecord(this.#spores, this.#own.node, bodies);
    } catch (error) {
      this.#content = before;
      throw error;
    }
  }

  /** Updates the index after the spore table has stored or dropped a spore. */
  sporeChanged(source: HeldSpore, gone: boolean): void {
    const { spore } = source;
    if (spore.kind === partKind && !gone) return this.#partArrived(ownerOf(spore.subject));
    if (spore.kind !== kind) return;
    const { node, generation } = source.value as ServiceRecord;
    if (node === this.#own.node) return this.#ownChanged(this.#whole(source, this.#own).record);
    const before = this.#held.get(node);
    if (gone) this.#held.delete(node);
    else {
      // A node publishes nothing after its goodbye, so a later record of that incarnation was only
      // delayed.
      const left = before?.left === true && before.record.generation === generation;
      const whole = this.#whole(source, before?.whole.record);
      this.#held.set(node, { source, whole, ...this.#judge(source, whole), left });
    }
    const after = this.#held.get(node);
    this.#reindex(before?.record, after?.record);
    this.#touched((after ?? before)!.record, gone);
  }

  #partArrived(node: string): void {
    const held = this.#held.get(node);
    if (held !== undefined && held.whole.missing.length > 0) this.sporeChanged(held.source, false);
  }

  #whole(first: HeldSpore, previous: DirectoryRecord | undefined): WholeRecord {
    return wholeRecord(this.#spores, first, previous, this.#host.log);
  }

  /** Returns the keys of the spores that a node's record is fetched by. */
  keysOf(node: string): string[] {
    return [recordKey(node), ...this.#held.get(node)?.whole.missing ?? []];
  }

  #ownChanged(record: ServiceRecord): void {
    const before = this.#ownOffers;
    const offered = new Set(record.services.map(({ name }) => name));
    for (const it of this.#own.services) if (!offered.has(it.name)) this.#leaving.set(it.name, it);
    for (const name of offered) this.#leaving.delete(name);
    this.#own = record;
    this.#reindex(before, this.#ownOffers);
    this.#touched(record, false);
  }

  /** Removes a withdrawn service of this node after it has drained. */
  gone(name: string): void {
    if (!this.#leaving.delete(name)) return;
    this.#removeOffer(name, this.#own.node);
    this.revision++;
  }

  /**
   * Returns the hash by which gossip identifies a node's record. Empty if the node serves nothing,
   * or its record has not arrived whole.
   */
  hash(node: string): string {
    const held = this.#source(node);
    if (held === undefined || this.#held.get(node)?.whole.missing.length) return "";
    const { services, parts } = held.value as DirectoryRecord;
    if (services.length === 0 && parts === undefined) return "";
    // A prefix is enough: it is only a hint, and gossip messages are small.
    return held.spore.hash.slice(0, 11);
  }

  /** The ids of all nodes with a record, sorted. */
  nodes(): readonly string[] {
    return [...this.#held.keys(), this.#own.node].sort();
  }

  /** Reports a link to this incarnation of a node, which cancels its goodbye. */
  linked(node: string, generation: number): void {
    const held = this.#held.get(node);
    if (held?.left && held.record.generation <= generation) this.#setLeft(held, false);
  }

  /** Reports that this incarnation of a node said goodbye. */
  left(node: string, generation: number): void {
    const held = this.#held.get(node);
    if (held === undefined || held.left || held.record.generation > generation) return;
    this.#setLeft(held, true);
  }

  /** Applies a changed policy to all stored records. */
  reapplyPolicy(): void {
    for (const held of this.#held.values()) {
      const before = held.record;
      Object.assign(held, this.#judge(held.source, held.whole));
      const { services } = held.record;
      const isSame = services.length === before.services.length &&
        services.every((it, at) => it === before.services[at]);
      if (isSame) continue;
      this.#reindex(before, held.record);
      this.#touched(held.record, false);
    }
  }

  denied(service: string): string[] {
    const offering = this.#held.values().filter((it) => !it.left && it.denied.includes(service));
    return offering.take(maxDenied).map((it) => it.record.node).toArray();
  }

  serving(service: string): readonly Offer[] {
    return [...this.#serving.get(service)?.values() ?? []];
  }

  /** Returns the signer of a node's record. */
  signer(node: string): Actor | undefined {
    const source = this.#source(node);
    return source && signerOf(source.spore, this.#spores.table);
  }

  /** Every record of a node that has not left, this node's first. */
  records(): DirectoryRecord[] {
    const present = [...this.#held.values()].filter((it) => !it.left).map((it) => it.record);
    return [this.#own, ...present];
  }

  /** Returns the certificate chain that signed each node's record. See the `Services` contract. */
  chains(): ReadonlyMap<string, readonly Uint8Array[]> {
    const present = this.records().map(({ node }) =>
      [node, this.#source(node)!.spore.signed[2]] as const
    );
    return new Map(present.filter(([, chain]) => chain.length > 0));
  }

  /**
   * Returns every service in its highest served version, with all nodes that serve it, sorted by
   * name.
   * @param gone Returns true for nodes to leave out.
   */
  services(gone: (node: string) => boolean = () => false): ServiceListing[] {
    const found = new Map<string, { node: string; service: ServiceDescription }[]>();
    for (const { node, services } of this.records()) {
      if (gone(node)) continue;
      for (const service of services) {
        const offers = found.get(service.name) ?? [];
        found.set(service.name, offers);
        offers.push({ node, service });
      }
    }
    return [...found.keys()].sort().map((name) => {
      const offers = found.get(name)!.sort((a, b) => a.node < b.node ? -1 : 1);
      const version = Math.max(...offers.map((it) => it.service.version));
      return {
        service: offers.find((it) => it.service.version === version)!.service,
        nodes: offers.map((it) => it.node),
        older: offers.filter((it) => it.service.version < version).map((it) => it.node),
      };
    });
  }

  /** This node's record as its own calls see it. */
  get #ownOffers(): ServiceRecord {
    return { ...this.#own, services: [...this.#own.services, ...this.#leaving.values()] };
  }

  #source(node: string): HeldSpore | undefined {
    return this.#spores.table.tier("latent").get(recordKey(node));
  }

  /** Removes from a record the services that its owner may not serve. */
  #judge({ spore }: HeldSpore, { record }: WholeRecord): Pick<Entry, "record" | "denied"> {
    const owner = signerOf(spore, this.#spores.table);
    const denied = record.services
      .filter((it) => this.#policy.check(owner, offerKindOf(it), it.name) !== undefined)
      .map(({ name }) => name);
    if (denied.length === 0) return { record, denied };
    const deniedNames = new Set(denied);
    const services = record.services.filter(({ name }) => !deniedNames.has(name));
    return { record: { ...record, services }, denied };
  }

  #setLeft(held: Entry, left: boolean): void {
    held.left = left;
    this.#reindex(left ? held.record : undefined, left ? undefined : held.record);
    this.#touched(held.record, left);
  }

  #removeOffer(service: string, node: string): void {
    const nodes = this.#serving.get(service);
    nodes?.delete(node);
    if (nodes?.size === 0) this.#serving.delete(service);
  }

  #reindex(before: ServiceRecord | undefined, after: ServiceRecord | undefined): void {
    for (const { name } of before?.services ?? []) this.#removeOffer(name, before!.node);
    if (after === undefined || this.#held.get(after.node)?.left) return;
    const { node, generation } = after;
    const { spore } = this.#source(node)!;
    const { trust } = spore;
    const ruled = node === this.#own.node ? this.#content.ruled : this.#held.get(node)?.whole.ruled;
    const details = nodeDetails(spore, ruled);
    const dialable = after.addresses.length > 0;
    for (const service of after.services) {
      const { name, version, methods: described } = service;
      const methods = methodNames(described);
      let nodes = this.#serving.get(name);
      if (nodes === undefined) this.#serving.set(name, nodes = new Map());
      const leaving = node === this.#own.node && this.#leaving.has(name);
      const { troubles = {} } = after;
      const trouble = Object.hasOwn(troubles, name) ? troubles[name] : undefined;
      nodes.set(node, {
        node,
        generation,
        version,
        kind: serviceKindOf(service),
        authorizes: service.authorizes,
        methods,
        described,
        retiredFields: service.retiredFields,
        dialable,
        leaving,
        trouble,
        trust,
        details,
      });
    }
  }

  #touched(record: ServiceRecord, gone: boolean): void {
    this.revision++;
    this.#changed(record, gone);
  }
}

const namesByMethods = new WeakMap<ServiceDescription["methods"], ReadonlySet<string>>();

/** Returns the names of methods. Replicas of a service share one set. */
function methodNames(methods: ServiceDescription["methods"]): ReadonlySet<string> {
  let names = namesByMethods.get(methods);
  if (names === undefined) {
    namesByMethods.set(
      methods,
      names = new Set(methods.map((it) => it.name)),
    );
  }
  return names;
}
