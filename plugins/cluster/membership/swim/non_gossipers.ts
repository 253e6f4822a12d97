/**
 * Finds the linked nodes that have turned gossip off.
 *
 * To gossip, such a node looks like a member whose port is blocked. Its hello does not tell either,
 * because a link outlasts a reload. So it is asked: without this plugin, it has no handler.
 *
 * A node that is starting or reloading has no handler yet. It asks its own peers once it has one,
 * and a node that asks is known to gossip.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  type Host,
  type IncomingExchange,
  type PeerLink,
  type Peers,
  raceTimeout,
} from "../../../../core/mod.ts";

/** The route of the question. */
export const gossipsRoute = "gossips";
/** How long a peer has to answer, in ms. */
const answerMs = 30_000;

type Answer = "gossips" | "off" | "unanswered";

interface NonGossipersDependencies {
  readonly host: Host;
  readonly peers: Peers;
  /** True if gossip has a record of the node, in any state. */
  isRecorded(id: string): boolean;
  changed(id: string): void;
}

/** The nodes that have answered that they do not gossip. */
export class NonGossipers implements Disposable {
  readonly #deps: NonGossipersDependencies;
  readonly #ids = new Set<string>();
  /** The latest question to each node. Only its answer counts. */
  readonly #questions = new Map<string, Promise<Answer>>();

  constructor(deps: NonGossipersDependencies) {
    this.#deps = deps;
  }

  has(id: string): boolean {
    return this.#ids.has(id);
  }

  /** Asks a node, if it is linked. Never rejects. */
  async ask(id: string): Promise<void> {
    const link = this.#deps.peers.link(id);
    if (link === undefined || link.peer.type === "hyphae") return;
    const question = this.#request(link).catch((): Answer => "unanswered");
    this.#questions.set(id, question);
    const answer = await question;
    if (this.#questions.get(id) !== question) return;
    this.#questions.delete(id);
    if (answer === "off") this.#add(id);
    if (answer === "gossips") this.gossips(id);
  }

  /** Answers a peer's question. */
  serve(exchange: IncomingExchange): undefined {
    this.gossips(exchange.link.peer.id);
    exchange.respond(new Uint8Array());
  }

  /** Records evidence that a node gossips. */
  gossips(id: string): void {
    this.#questions.delete(id);
    if (this.#ids.delete(id)) this.#deps.changed(id);
  }

  [Symbol.dispose](): void {
    this.#questions.clear();
  }

  #add(id: string): void {
    const { peers, isRecorded, changed } = this.#deps;
    for (const other of this.#ids) {
      if (peers.link(other) === undefined && !isRecorded(other)) this.#ids.delete(other);
    }
    this.#ids.add(id);
    changed(id);
  }

  async #request(link: PeerLink): Promise<Answer> {
    const { promise, resolve } = Promise.withResolvers<Answer>();
    const fields = { route: gossipsRoute };
    const exchange = link.open(messageTypes["node.members"], fields, new Uint8Array(), false, {
      item() {},
      end() {},
      writable() {},
      response: () => resolve("gossips"),
      failure: () => resolve("unanswered"),
      closed: ({ code }) => resolve(code === "unhandled" ? "off" : "unanswered"),
    });
    return await raceTimeout(this.#deps.host, answerMs, promise, () => {
      exchange.reset("deadline_exceeded");
      return "unanswered";
    });
  }
}
