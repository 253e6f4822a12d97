/** The part of the `views` plugin that reads and operates nodes. */
import { RateLimiter } from "@mycnet/protocols/balancing";
import type { Principal } from "@mycnet/protocols/identity";
import { privateViews } from "@mycnet/protocols/policy";
import { z } from "zod";
import { explainUnhandled } from "../missing_plugin.ts";
import { isKnownOnlyIndirectly } from "../summaries.ts";
import {
  anySignal,
  codeOf,
  didYouMean,
  drained,
  healthSources,
  type LogLine,
  metricFamilies,
  MycnetError,
  type NodeAction,
  textOf,
  type Views,
} from "../../../../core/mod.ts";
import type { PeerRequest } from "../../../shared/network/request_handler.ts";
import { act, counters, digest, type ViewsDependencies, viewsOf } from "./local_node.ts";
import type { NodeFacts } from "./cluster_view.ts";
import { historyLength, levels } from "../../../../core/node/recorder.ts";
import type { ViewsScope } from "./needs.ts";
import { type Sample, Sampler, stepMs } from "./sampler.ts";
import { digestMs, maxPolledPerRound, roundMs, servesViews, Survey } from "./survey.ts";
import { ClockMonitor, clockTickMs, maxRoundTripMs } from "./clock_monitor.ts";
import { clockChecks } from "../../../shared/node/cluster_clock.ts";
import {
  clockSchema,
  digestSchema,
  latestThatFit,
  linesSchema,
  type Question,
  questionSchema,
} from "./wire.ts";
import type { JoiningMembership } from "../../../shared/node/joining.ts";
import { currentRelease } from "../../../shared/node/release.ts";
import { lineTest } from "./log_search.ts";
import { readerViews } from "./user_data.ts";
import { maxAnswerBytes } from "./limits.ts";

const name = "node.views";
/** The route of a question for the time. A confined node needs no rule for it. */
const clockRoute = "clock";
/** How long another node has to answer, in ms. */
const timeouts = {
  digest: digestMs,
  clock: maxRoundTripMs,
  lines: 2000,
  restarting: 1000,
  drained: 1000,
  view: 12_000,
  action: 30_000,
};
/** The most nodes that a notice among log lines names. */
const maxNamedNodes = 20;
/** The number of other nodes that record an operator's restart. */
const restartWitnesses = 2;

/** Starts the part. @param noted what the plugin has noted since its start. */
export function startViews(
  { needs, host, signal, own, lasting, contribute }: ViewsScope,
  noted: Pick<ViewsDependencies, "missed" | "tables" | "drain">,
): NodeViews {
  const [recorder] = needs.recorders;
  const sampler = needs.settings.type === "hyphae"
    ? undefined
    : new Sampler(host, () => counters(needs), lasting("samples", (): Sample[] => []));
  if (sampler !== undefined) own(host.every(stepMs, () => sampler.sample()));
  const views = new NodeViews({ ...needs, ...noted, host, signal, recorder, sampler });
  if (needs.settings.type === "hyphae") return views;
  own(host.on(drained, (reason) => {
    if (reason === "drain") void views.announceDrain();
  }));
  const { clock } = views;
  own(host.every(clockTickMs, () => void clock.tick()));
  contribute(clockChecks, clock);
  contribute(healthSources, () => clock.health());
  contribute(metricFamilies, clock.family);
  return views;
}

function encode(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value ?? null));
}

function nestsWithin(value: unknown, depth: number): boolean {
  if (typeof value !== "object" || value === null) return true;
  return depth > 0 && Object.values(value).every((it) => nestsWithin(it, depth - 1));
}

/**
 * JSON parses at any depth, but copying, comparing or printing a deep value overflows the stack.
 */
const shallow = z.unknown().refine(
  (it) => nestsWithin(it, 256),
  "nested more than 256 levels deep",
);

function decode<T>(bytes: Uint8Array, schema: z.ZodType<T>, what: string): T {
  if (bytes.length > maxAnswerBytes) {
    throw new MycnetError("too_large", `${what} exceeds ${maxAnswerBytes} bytes`);
  }
  try {
    return schema.parse(shallow.parse(JSON.parse(new TextDecoder().decode(bytes))));
  } catch (cause) {
    const [issue] = cause instanceof z.ZodError ? cause.issues : [];
    const field = issue?.path.length ? `${issue.path.join(".")}: ` : "";
    const why = issue === undefined ? "invalid JSON" : field + issue.message;
    throw new MycnetError("invalid_argument", `${what} is malformed: ${why}`, { cause });
  }
}

/** Rethrows a request's error without the name of its message type, which no operator knows. */
function withoutMessageName(error: unknown): never {
  const internal = `"${name}" to node`;
  if (error instanceof Error && error.message.includes(internal)) {
    error.message = error.message.replace(internal, "the request to node");
  }
  throw error;
}

/** Answers requests about this node, and asks other nodes. */
export class NodeViews implements Views {
  readonly clock: ClockMonitor;
  readonly #deps: ViewsDependencies;
  readonly #survey: Survey;
  readonly #rate = new RateLimiter({ perSecond: 200, burst: 400 });

  constructor(deps: ViewsDependencies) {
    const { host, peers, settings } = this.#deps = deps;
    this.clock = new ClockMonitor({
      host,
      self: settings.id,
      isFullNode: settings.type === "sclerotia",
      peers,
      isJoining: () => [...deps.memberships].some((it: JoiningMembership) => it.joining?.()),
      readClock: (id) => {
        const question = { ask: "clock", at: host.wallTime() } as const;
        return this.#ask(id, question, clockSchema);
      },
    });
    let hasRoom = true;
    this.#survey = new Survey({
      host,
      cluster: settings.cluster,
      members: () => {
        hasRoom = peers.links().length < settings.maxConnections / 2;
        return this.#members();
      },
      canAsk: (id) => settings.type !== "hyphae" && (hasRoom || peers.link(id) !== undefined),
      digest: (id, after) => this.#ask(id, { ask: "digest", after }, digestSchema),
    });
  }

  cluster: Views["cluster"] = () => this.#survey.cluster();

  watch: Views["watch"] = (signal) => this.#survey.watch(anySignal(signal, this.#deps.signal));

  events: Views["events"] = ({ follow, ...rest } = {}) =>
    this.#survey.events({ ...rest, follow: follow && anySignal(follow, this.#deps.signal) });

  read: Views["read"] = (node, view) => this.#ask(node, { ask: "view", view }, z.unknown());

  act: Views["act"] = async (node, action, by) => {
    if (action.do === "remove") return await act(this.#deps, node, action, by);
    const ask = () => this.#ask(node, { ask: "action", action, by }, z.unknown());
    try {
      await ask();
    } catch (error) {
      if (action.do !== "config" || codeOf(error) !== "link_lost") throw error;
      // A change that restarts the links loses its response. Repeating it restarts nothing.
      const { host, signal } = this.#deps;
      const untilMs = host.now() + timeouts.view;
      do await host.sleep(roundMs, signal); while (
        !await this.read(node, "views").catch(() => false) && host.now() < untilMs
      );
      await ask();
    }
  };

  logs: Views["logs"] = (options) => this.#logs(options);

  withoutUserData: Views["withoutUserData"] = () =>
    readerViews(this, this.#deps.recorder.builtInNames);

  async *#logs(
    { node, level = "debug", request, search, tail = 0, follow }: Parameters<Views["logs"]>[0] = {},
  ): AsyncIterable<LogLine> {
    const { host, signal } = this.#deps;
    const ends = anySignal(follow, signal);
    const places = new Map<string, string>();
    const refusing = new Set<string>();
    const isSearch = (request ?? search) !== undefined;
    for (let isFirst = true; !ends.aborted; isFirst = false) {
      const known = this.#members().filter((it) =>
        (isFirst || !it.isIndirect) && !refusing.has(it.id)
      );
      for (const id of places.keys()) if (!known.some((it) => it.id === id)) places.delete(id);
      const ids = node ? [node] : known.filter(servesViews).slice(0, maxPolledPerRound).map((
        { id },
      ) => id);
      const most = isFirst ? tail : historyLength;
      const answers = await Promise.allSettled(ids.map(async (node): Promise<LogLine[]> => {
        const after = places.get(node);
        const question = { ask: "lines", after, most, level, request, search } as const;
        const { items, last, dropped } = await this.#ask(node, question, linesSchema);
        places.set(node, last);
        const at = items[0]?.at ?? host.wallTime();
        const gap = {
          at,
          level: "warn",
          message: "Log lines were dropped",
          fields: { dropped },
        } as const;
        return [...dropped > 0 ? [gap] : [], ...items].map((it) => ({ node, ...it }));
      }));
      // Only the first poll fails. Later the node may be restarting, and following should continue.
      if (isFirst && node && answers[0].status === "rejected") throw answers[0].reason;
      const lines = answers.flatMap((it, i): LogLine[] => {
        if (it.status === "fulfilled") return it.value;
        const notice = (message: string): LogLine[] => {
          const fields = { reason: textOf(it.reason) };
          return [{ node: ids[i], at: host.wallTime(), level: "warn", message, fields }];
        };
        if (codeOf(it.reason) !== "permission_denied") {
          // The line that a search is for may be on that node.
          return isFirst && isSearch ? notice("Could not read this node's log") : [];
        }
        if (node) throw it.reason;
        refusing.add(ids[i]);
        return notice("Not permitted to read this node's log");
      }).sort((a, b) => a.at - b.at);
      if (isFirst && isSearch && !node) lines.push(...this.#unaskedNotice(ids));
      yield* isFirst ? lines.slice(Math.max(0, lines.length - tail)) : lines;
      if (follow === undefined) return;
      await host.sleep(roundMs, ends).catch(() => {});
    }
  }

  /** Returns a line that names the members that a search has left out, if there are any. */
  #unaskedNotice(asked: readonly string[]): LogLine[] {
    const { host, settings } = this.#deps;
    const unasked = this.#members().filter((it) => it.type !== "hyphae" && !asked.includes(it.id));
    if (unasked.length === 0) return [];
    const names = unasked.slice(0, maxNamedNodes).map((it) => `${it.id} (${it.state})`);
    if (unasked.length > maxNamedNodes) names.push(`and ${unasked.length - maxNamedNodes} more`);
    const message = "Could not ask these nodes for their logs";
    const fields = { nodes: names.join(", ") };
    return [{ node: settings.id, at: host.wallTime(), level: "warn", message, fields }];
  }

  /** Handles a request from another node. */
  async serve({ from: peer, route, body }: PeerRequest): Promise<Uint8Array> {
    if (peer.type === "hyphae") this.#refuse(peer, "may not read the views of other nodes");
    if (this.#deps.settings.type === "hyphae") {
      throw new MycnetError("not_found", "a hyphae has no views; query one of its peers instead");
    }
    if (this.#rate.take(peer.id, this.#deps.host.now()) > 0) {
      throw new MycnetError(
        "rate_limited",
        `"${peer.id}" exceeded the rate limit for view requests`,
      );
    }
    const question = decode(body, questionSchema, "the view request");
    if (question.ask === "action") {
      if (peer.type !== "sclerotia") this.#refuse(peer, "may not run actions on other nodes");
      question.by += ` at ${peer.id}`;
    }
    if (route === clockRoute && question.ask !== "clock") {
      throw new MycnetError("invalid_argument", `the route "${route}" only reads the clock`);
    }
    const view = question.ask === "lines" ? "logs" : question.ask === "view" ? question.view : "";
    if (privateViews.includes(view)) this.#deps.policy.demand(peer, "read", view);
    return encode(await this.#answer(question, peer.id));
  }

  #refuse(from: Principal, what: string): never {
    const reason = `"${from.id}" is a ${from.type}, which ${what}`;
    const remedy = "Send the request from a full node (sclerotia).";
    this.#deps.policy.refused(from, "send", name, reason, remedy);
    throw new MycnetError("permission_denied", reason, { remedy });
  }

  #members(): NodeFacts[] {
    const { identity: { self }, peers } = this.#deps;
    const others = peers.list().map((it) => ({ ...it, isIndirect: isKnownOnlyIndirectly(it) }));
    return [
      { ...self, release: currentRelease, state: "alive", addresses: peers.addresses },
      ...others,
    ];
  }

  async #ask<T>(node: string, question: Question, schema: z.ZodType<T>): Promise<T> {
    const { settings, messenger, peers, signal } = this.#deps;
    if (node !== settings.id && peers.get(node) === undefined) {
      const hint = didYouMean(node, [settings.id, ...peers.ids()]);
      throw new MycnetError("unknown_peer", `unknown node ${JSON.stringify(node)}${hint}`);
    }
    const bytes = encode(question);
    const message = question.ask === "clock" ? `${name}/${clockRoute}` : name;
    const answer = node === settings.id
      ? encode(await this.#answer(decode(bytes, questionSchema, "the view request"), node))
      : await messenger.request(node, message, bytes, { timeout: timeouts[question.ask], signal })
        .catch(withoutMessageName)
        .catch((error) => explainUnhandled(error, node, "views"));
    return decode(answer, schema, `the response from "${node}"`);
  }

  /** This node's events end with its process, so others record who has asked for its restart. */
  async #announceRestart(by: string): Promise<void> {
    const { peers, control } = this.#deps;
    if (!control.supervised) return;
    const linked = peers.list().filter((it) => it.type === "sclerotia" && it.links.length > 0);
    const question = { ask: "restarting", by } as const;
    await Promise.allSettled(
      linked.slice(0, restartWitnesses).map(({ id }) => this.#ask(id, question, z.unknown())),
    );
  }

  /** Others see a drained node leave, and its own event ends with its process. So they record one. */
  async announceDrain(): Promise<void> {
    const linked = this.#deps.peers.list().filter((it) => servesViews(it) && it.links.length > 0);
    await Promise.allSettled(
      linked.slice(0, maxPolledPerRound)
        .map(({ id }) => this.#ask(id, { ask: "drained" }, z.unknown())),
    );
  }

  async #actHere(action: NodeAction, by: string): Promise<void> {
    if (action.do === "restart") await this.#announceRestart(by);
    await act(this.#deps, this.#deps.settings.id, action, by);
  }

  #answer(question: Question, from: string): unknown {
    const deps = this.#deps;
    switch (question.ask) {
      case "digest":
        return digest(deps, question.after);
      case "clock":
        this.clock.noteTimeOfPeer(question.at);
        return this.clock.answer();
      case "action":
        return this.#actHere(question.action, question.by);
      case "restarting":
        return deps.recorder.note("operator_action", {
          do: "restart",
          node: from,
          by: question.by,
        });
      case "drained":
        return deps.recorder.note("node_drained", { node: from });
      case "lines": {
        const all = deps.recorder.lines.after(question.after);
        const lowest = levels.indexOf(question.level);
        const isWanted = lineTest(question);
        const items = all.items.filter((it) => levels.indexOf(it.level) >= lowest && isWanted(it));
        const asked = items.slice(Math.max(0, items.length - question.most));
        const sent = latestThatFit(asked);
        return { ...all, items: sent, dropped: all.dropped + asked.length - sent.length };
      }
      case "view": {
        const all = viewsOf(deps, () => this.cluster().then(() => this.#survey.tables()));
        const read = all.get(question.view);
        if (read !== undefined) return read();
        throw new MycnetError(
          "not_found",
          `"${deps.settings.id}" has no view "${question.view}"`,
          {
            remedy: `Available views: ${[...all.keys()].sort().join(", ")}.`,
          },
        );
      }
    }
  }
}
