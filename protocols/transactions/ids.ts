/**
 * Transaction ids, and the xids under which participants store prepared work.
 *
 * An xid holds everything that recovery needs when the transaction's record is gone:
 *
 *     mycnet:<cluster tag>:<id>:<history>:<coordinator>:<tag>=<receipt>,...:<participant tag>
 *
 * The part before the participant's tag is the global xid, which all branches share. If a shard
 * holds the decision, the history is `<its lineage>=<its name>`, with commas for slashes.
 */

/** PostgreSQL's limit for the name of a prepared transaction. */
const maxXidLength = 199;
/** The limit for an xid that names a deciding shard. No database stores one. */
export const maxShardXidLength = 300;
const tagLength = 8;
const ageLength = 26;
const idPattern = /^[0-9a-z]{9}-[0-9a-f]{16}-[1-9]\d{0,5}$/;

/** The fields of a global xid. */
export interface GlobalXid {
  /** The tag of the cluster's name. */
  readonly cluster: string;
  /** The attempt's id. */
  readonly id: string;
  /** Identifies the coordination store between two restores. */
  readonly history: string;
  /** The id of the coordinating node. */
  readonly coordinator: string;
  /** The participants' receipts, by the tags of their names. */
  readonly receipts: ReadonlyMap<string, string>;
}

/** Returns the id of an attempt. @param random 16 hexadecimal digits, the same for all attempts. */
export function transactionId(startedAtMs: number, random: string, attempt: number): string {
  const time = Math.max(0, Math.floor(startedAtMs)).toString(36).padStart(9, "0");
  return `${time}-${random}-${attempt}`;
}

/** Checks whether a string is a transaction id. */
export function isTransactionId(id: string): boolean {
  return idPattern.test(id);
}

/** Returns the wall-clock time at which a transaction's first attempt started, in ms. */
export function transactionStart(id: string): number {
  return parseInt(id.slice(0, 9), 36);
}

/** Checks whether `a` has priority: it started first, or is a later attempt of the same one. */
export function hasPriority(a: string, b: string): boolean {
  if (!a.startsWith(b.slice(0, ageLength))) return a < b;
  return Number(a.slice(ageLength + 1)) > Number(b.slice(ageLength + 1));
}

/** Returns a fixed-length tag for a name: its 32-bit FNV-1a hash. */
export function xidTag(name: string): string {
  let hash = 0x811c9dc5;
  for (let i = 0; i < name.length; i++) hash = Math.imul(hash ^ name.charCodeAt(i), 0x01000193);
  return (hash >>> 0).toString(16).padStart(tagLength, "0");
}

/** Formats a global xid. Receipts that do not fit or are malformed are left out. */
export function formatGlobalXid(xid: GlobalXid): string {
  const coordinator = xid.coordinator.replace(/[^\w.-]/g, "_").slice(0, 64);
  let text = `mycnet:${xid.cluster}:${xid.id}:${xid.history}:${coordinator}:`;
  for (const [tag, receipt] of xid.receipts) {
    const longer = `${text}${text.endsWith(":") ? "" : ","}${tag}=${receipt}`;
    const fits = longer.length + 1 + tagLength <= maxXidLength;
    if (fits && /^[0-9a-zA-Z]{1,20}$/.test(receipt)) text = longer;
  }
  return text;
}

/** Parses a global xid. Returns undefined for any other string. */
export function parseGlobalXid(text: string): GlobalXid | undefined {
  if (text.length > maxShardXidLength || !/^mycnet(:[\w.,=-]*){5}$/.test(text)) return undefined;
  const [, cluster, id, history, coordinator, list] = text.split(":");
  if (!isTransactionId(id)) return undefined;
  if (text.length > maxXidLength && !hasDecider(text)) return undefined;
  const pairs = list === "" ? [] : list.split(",").map((it) => it.split("=") as [string, string]);
  return { cluster, id, history, coordinator, receipts: new Map(pairs) };
}

/** The shard that holds a transaction's decision. */
export interface Decider {
  /** Its name as a participant. */
  readonly name: string;
  /** The id of its history at the time of the transaction. */
  readonly lineage: string;
}

/** Returns the `history` of an xid whose decision a shard holds. */
export function formatDecider({ name, lineage }: Decider): string {
  return `${lineage}=${name.replaceAll("/", ",")}`;
}

/** Returns the shard that an xid's `history` names, or undefined if it names a store. */
export function deciderOf(history: string): Decider | undefined {
  const [lineage, name] = history.split("=");
  return name === undefined ? undefined : { name: name.replaceAll(",", "/"), lineage };
}

/** Checks whether a shard holds the decision for a global or branch xid. */
export function hasDecider(xid: string): boolean {
  return /^([^:]*:){3}[^:]*=/.test(xid);
}

/** Returns the xid of one participant's branch. */
export function branchXid(globalXid: string, participant: string): string {
  return `${globalXid}:${xidTag(participant)}`;
}

/** Returns the global xid of a branch, or undefined if the branch is not that participant's. */
export function globalXidOf(xid: string, participant: string): string | undefined {
  return xid.endsWith(`:${xidTag(participant)}`) ? xid.slice(0, -1 - tagLength) : undefined;
}
