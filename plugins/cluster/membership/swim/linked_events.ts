/** Carries user events over links, to and from members that can only dial out. */
import { decode, encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import { z } from "zod";
import {
  type GossipMessage,
  MycnetError,
  type PeerLink,
  type Peers,
} from "../../../../core/mod.ts";
import type { MemberView } from "./member_view.ts";

/** The route of these messages. */
export const eventRoute = "event";
/** Serf's limit on the name and payload of an event. */
const maxEventBytes = 512;
/** So many events are remembered, because each arrives from every linked member. */
const maxSeen = 512;

const eventSchema = z.object({
  name: z.string().max(maxEventBytes),
  payload: z.instanceof(Uint8Array).refine((it) => it.length <= maxEventBytes),
  /** Absent on the way into gossip. */
  time: z.number().optional(),
  coalesce: z.boolean().optional(),
});

interface LinkedEventsDependencies {
  readonly self: string;
  readonly peers: Peers;
  readonly view: MemberView;
  broadcast(name: string, payload: Uint8Array, coalesce?: boolean): void;
  deliver(message: GossipMessage): void;
}

/** Both ends of the forwarding. Like gossip, it is best effort. */
export class LinkedEvents {
  readonly #deps: LinkedEventsDependencies;
  readonly #seen = new Set<string>();

  constructor(deps: LinkedEventsDependencies) {
    this.#deps = deps;
  }

  /** Has a linked member gossip an event for this node. */
  submit(name: string, payload: Uint8Array, coalesce: boolean): void {
    checkEventSize(name, payload);
    send(this.gossipingLink(), { name, payload, coalesce });
  }

  /** Returns a link to a member that can gossip for this node. */
  gossipingLink(): PeerLink | undefined {
    const { peers, view } = this.#deps;
    const gossips = (id: string): boolean => {
      const said = view.witnesses.reports.about(id).get(id);
      return said?.state === "alive" && !said.dialsOut;
    };
    return peers.links().find(({ peer }) => gossips(peer.id));
  }

  /** Passes an event from gossip on to the dial-out peers. */
  forward(message: GossipMessage): void {
    const { peers, view } = this.#deps;
    for (const id of view.witnesses.dialOutPeers) send(peers.link(id), message);
  }

  /** Handles a message. @throws if it is malformed. */
  receive({ peer }: PeerLink, body: Uint8Array): void {
    const { self, view, broadcast, deliver } = this.#deps;
    if (peer.type === "hyphae") return;
    const { name, payload, time, coalesce } = eventSchema.parse(decode(body.slice()));
    if (!view.dialsOut(self)) {
      if (time === undefined) broadcast(name, payload, coalesce);
      return;
    }
    const key = `${time} ${payload.toBase64()} ${name}`;
    if (time === undefined || this.#seen.has(key)) return;
    this.#seen.add(key);
    if (this.#seen.size > maxSeen) this.#seen.delete(this.#seen.values().next().value!);
    deliver({ name, payload, time });
  }
}

/** @throws `too_large`. */
export function checkEventSize(name: string, payload: Uint8Array): void {
  const bytes = new TextEncoder().encode(name).length + payload.length;
  if (bytes <= maxEventBytes) return;
  const message = `the event has ${bytes} bytes, and the limit is ${maxEventBytes}`;
  throw new MycnetError("too_large", message);
}

function send(link: PeerLink | undefined, event: object): void {
  if (link === undefined || link.full) return;
  link.send(messageTypes["node.members"], { route: eventRoute }, encode(event));
}
