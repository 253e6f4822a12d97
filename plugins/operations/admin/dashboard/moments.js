/**
 * Turns the events of all nodes into what a person would say has happened.
 *
 * Each node reports what it sees. So one death arrives as a lost link, a degraded, an unhealthy, a
 * suspected and a failed node and a failover, from every witness. And each node announces a peer as
 * joined when it first meets it, however long that peer has been a member.
 */
// @ts-check
/** @import { ClusterEvent } from "./types.ts" */

/**
 * @typedef {object} Moment One happening, merged across the nodes that saw it.
 * @property {number} at
 * @property {string} type
 * @property {string} node
 * @property {string} detail
 * @property {unknown} [record] The id of a failover.
 * @property {Set<string>} witnesses
 */

/** Equal events within this time are one, in ms. */
const sameMs = 2000;
/** A symptom belongs to an outage that is reported within this time after it, in ms. */
const outageMs = 60_000;
/** How long after a node's return a witness that has not seen it may still report its outage. */
const lateMs = 15_000;
/** The time that a start may take, in ms. */
const startMs = 60_000;
/** The stages of an outage. A later one replaces an earlier one. */
const stages = [
  "node_degraded",
  "node_unhealthy",
  "node_suspected",
  "failover",
  "node_failed",
  "node_left",
  "node_drained",
];
/** Routine by themselves, but part of the outage if the node then turns out to be gone. */
const symptoms = ["link_down", "call_retried"];
const arrivals = ["node_started", "node_joined", "node_recovered"];

/** @param {{ type: string } | undefined} it */
const isGone = (it) => stages.indexOf(it?.type ?? "") >= stages.indexOf("failover");
/** @type {(earlier: Moment, later: Moment) => boolean} A death stays, if the node is then removed. */
const outlasts = (earlier, later) =>
  ["failover", "node_failed"].includes(earlier.type) && later.type !== "node_failed";

/** What is known of one node at a point of the timeline. */
class NodeStory {
  /** When its running process finished starting. @type {number | undefined} */
  startedAt;
  /** The times of its starts that are still to come, in order. @type {number[]} */
  laterStarts = [];
  isMember = false;
  /** Its outage, until it is back. @type {Moment | undefined} */
  outage;
  /**
   * Its last death, when it came back, and the witnesses that know of that.
   * @type {{ outage: Moment, at: number, witnesses: Set<string> } | undefined}
   */
  comeback;
  /** Its symptoms since it was last known to be well. @type {Moment[]} */
  symptoms = [];

  /**
   * Returns the earlier death that a report is about, if its witness is behind the others.
   * @param {Moment} report
   * @param {string} witness
   */
  deathBehind({ type, at }, witness) {
    const { comeback } = this;
    const isOfOutage = ["node_failed", "node_suspected", "node_unhealthy"].includes(type);
    if (!isOfOutage || comeback === undefined || comeback.witnesses.has(witness)) return undefined;
    return at - comeback.at < lateMs && this.outage === undefined ? comeback.outage : undefined;
  }

  /**
   * Notes that a witness has seen it come back.
   * @param {number} at
   * @param {string} witness
   */
  arrive(at, witness) {
    const { outage } = this;
    if (outage && isGone(outage)) this.comeback = { outage, at, witnesses: new Set() };
    this.comeback?.witnesses.add(witness);
    this.outage = undefined;
  }

  /**
   * Returns the start of the process that runs at a time, or -Infinity if that is too long ago. A
   * node links to others before it reports its start.
   * @param {number} at
   */
  startOfProcessAt(at) {
    const [next = Infinity] = this.laterStarts;
    return this.startedAt ?? (next - at < startMs ? next : -Infinity);
  }
}

class Merger {
  /** Oldest first. @type {Set<Moment>} */
  moments = new Set();
  /** @type {Map<string, NodeStory>} */
  #stories = new Map();
  /** The latest moment of each subject. @type {Map<string, Moment>} */
  #latest = new Map();
  /** The outage of each failover. @type {Map<unknown, Moment>} */
  #byRecord = new Map();

  /** @param {readonly ClusterEvent[]} events All events, oldest first. */
  constructor(events) {
    for (const { type, seenBy, at } of events) {
      if (type === "node_started") this.#storyOf(seenBy).laterStarts.push(at);
    }
  }

  /**
   * Adds the next event in time.
   * @param {Moment} moment
   * @param {string} witness
   */
  add(moment, witness) {
    const { type } = moment;
    const story = this.#storyOf(moment.node);
    if (type === "node_started") story.startedAt = story.laterStarts.shift();
    if (type === "node_joined" && !this.#isNewMember(story, witness, moment.at)) return;
    const death = story.deathBehind(moment, witness);
    if (death !== undefined) {
      if (death.type === "failover" && type === "node_failed") death.type = type;
      return void death.witnesses.add(witness);
    }
    if (type === "node_recovered") story.isMember = true;
    if (arrivals.includes(type)) story.arrive(moment.at, witness);
    if (type === "node_healthy" && !isGone(story.outage)) story.outage = undefined;
    if (story.outage === undefined && !symptoms.includes(type) && !stages.includes(type)) {
      story.symptoms = [];
    }
    this.#place(moment, story).witnesses.add(witness);
  }

  /** @param {string} id */
  #storyOf(id) {
    const story = this.#stories.get(id) ?? new NodeStory();
    this.#stories.set(id, story);
    return story;
  }

  /**
   * Of two nodes that meet, the one that started later has joined.
   * @param {NodeStory} story
   * @param {string} witness
   * @param {number} at
   */
  #isNewMember(story, witness, at) {
    const isLater = story.startOfProcessAt(at) >= this.#storyOf(witness).startOfProcessAt(at);
    const isNew = isLater && !story.isMember;
    story.isMember = true;
    return isNew;
  }

  /**
   * Returns the moment that stands for this one: itself, or an earlier one.
   * @param {Moment} moment
   * @param {NodeStory} story
   */
  #place(moment, story) {
    const { type } = moment;
    const { outage } = story;
    if (type === "failover") return this.#addFailover(moment, story);
    if (stages.includes(type)) return this.#escalate(moment, story);
    if (outage !== undefined && isGone(outage) && symptoms.includes(type)) return outage;
    const key = `${type.split("_")[0]} ${moment.node}`;
    const before = this.#latest.get(key);
    const isRepeat = before?.type === type && before.detail === moment.detail &&
      moment.at - before.at < sameMs;
    if (isRepeat) return before;
    if (symptoms.includes(type)) story.symptoms.push(moment);
    this.#latest.set(key, moment);
    this.moments.add(moment);
    return moment;
  }

  /**
   * A failover is announced again whenever its record grows.
   * @param {Moment} moment
   * @param {NodeStory} story
   */
  #addFailover(moment, story) {
    const { record, detail } = moment;
    const outage = this.#byRecord.get(record) ?? this.#escalate(moment, story);
    this.#byRecord.set(record, outage);
    return Object.assign(outage, { record, detail });
  }

  /**
   * Starts a node's outage, or moves it to a later stage.
   * @param {Moment} moment
   * @param {NodeStory} story
   */
  #escalate(moment, story) {
    const { outage } = story;
    const isSame = outage !== undefined && (isGone(outage) || moment.at - outage.at < outageMs);
    if (isSame && stages.indexOf(moment.type) <= stages.indexOf(outage.type)) return outage;
    if (isSame && isGone(outage) && !outlasts(outage, moment)) {
      return Object.assign(outage, {
        type: moment.type,
        detail: outage.record ? outage.detail : moment.detail,
      });
    }
    const replaced = isSame && !isGone(outage) ? [outage] : [];
    if (isGone(moment)) {
      story.isMember = false;
      story.startedAt = undefined;
      replaced.push(...story.symptoms.splice(0).filter(({ at }) => moment.at - at < outageMs));
    }
    for (const earlier of replaced) {
      this.moments.delete(earlier);
      for (const witness of earlier.witnesses) moment.witnesses.add(witness);
    }
    story.outage = moment;
    this.#latest.set(`node ${moment.node}`, moment);
    this.moments.add(moment);
    return moment;
  }
}

/**
 * Dates a failover by its first sign, since it may be announced after the node is back.
 * @param {ClusterEvent} event
 */
function atItsCause(event) {
  const { type, detectedAt } = event;
  return type === "failover" && typeof detectedAt === "number"
    ? { ...event, at: detectedAt }
    : event;
}

/**
 * Returns the moments of some events, newest first.
 * @param {readonly ClusterEvent[]} events
 * @param {(event: ClusterEvent) => string} detailOf
 */
export function momentsOf(events, detailOf) {
  const byTime = (/** @type {ClusterEvent} */ a, /** @type {ClusterEvent} */ b) => a.at - b.at;
  const sorted = events.toSorted(byTime).map(atItsCause).sort(byTime);
  const merger = new Merger(sorted);
  for (const event of sorted) {
    const { at, type, seenBy, node = seenBy } = event;
    const record = type === "failover" ? event.record : undefined;
    merger.add({ at, type, node, detail: detailOf(event), record, witnesses: new Set() }, seenBy);
  }
  return [...merger.moments].reverse();
}
