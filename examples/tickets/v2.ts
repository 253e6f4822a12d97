/**
 * The second version, as its difference from the first. A seat can carry a guest's name, and the
 * map warns before a hold ends. Every addition is optional, so both versions can run together.
 */
import { defineService, defineSession, type Node, type SessionHandlers } from "@mycnet/runtime";
import { z } from "zod";
import * as v1 from "./v1.ts";

const warningMs = 30_000;
const guest = z.string().min(1).max(40).optional();
const details = { guest, expiring: z.boolean().optional() };
const takenSeat = v1.takenSeat.extend(details);
export const seatView = v1.seatView.extend(details);
const guests = z.record(z.string(), z.string());
const { map, sell, expire } = v1.show.methods;

export const show = defineSession("show", {
  ...v1.show.session,
  version: 2,
  errors: v1.show.errors,
  // New fields of the state and of the events.
  state: v1.show.session.state.extend({ seats: z.record(z.string(), takenSeat) }),
  events: v1.seatEvent.extend(details),
  methods: {
    sell,
    expire,
    map: { ...map, output: map.output.extend({ seats: z.array(seatView) }) },
    hold: { input: v1.holdInput.extend({ guest }), output: z.void() }, // A new optional input.
    guests: { input: z.void(), output: guests, readOnly: true }, // A new method.
    warn: { input: z.void(), output: z.void() }, // A new timer's method.
  },
});

export const shop = defineService("shop", {
  version: 2,
  errors: v1.shop.errors,
  httpStatuses: v1.shop.httpStatuses,
  methods: {
    ...v1.shop.methods,
    hold: { ...v1.shop.methods.hold, input: v1.shop.methods.hold.input.extend({ guest }) },
    guests: { input: v1.showName, output: guests, idempotent: true },
  },
});

type ShowContext = Parameters<SessionHandlers<typeof show>["hold"]>[1];

function viewOf(state: ShowContext["state"], seat: string): z.infer<typeof seatView> {
  const { guest, expiring } = state.seats[seat];
  return { ...v1.viewOf(state, seat), guest, expiring };
}

/** Marks the holds that end soon, and sets the timer for the next one. */
function warn(context: ShowContext): void {
  const { state } = context;
  let next = Infinity;
  for (const [seat, taken] of Object.entries(state.seats)) {
    const due = (taken.heldUntil ?? Infinity) - warningMs;
    if (due > Date.now()) next = Math.min(next, due);
    else if (!taken.expiring) {
      taken.expiring = true;
      context.publish({ ...viewOf(state, seat), revision: ++state.revision });
    }
  }
  if (next < Infinity) context.setTimer("warn", { method: "warn", after: new Date(next) });
}

const showHandlers: SessionHandlers<typeof show> = {
  ...v1.showHandlers,
  map: (_, { state }) => ({
    revision: state.revision,
    seats: Object.keys(state.seats).map((seat) => viewOf(state, seat)),
  }),
  hold({ guest, ...hold }, context) {
    const { state } = context;
    v1.showHandlers.hold(hold, context);
    Object.assign(state.seats[hold.seat], { guest, expiring: false });
    context.publish({ ...viewOf(state, hold.seat), revision: ++state.revision });
    warn(context);
  },
  guests: (_, { state }) =>
    Object.fromEntries(
      Object.entries(state.seats).flatMap(([seat, { guest }]) => guest ? [[seat, guest]] : []),
    ),
  warn: (_, context) => warn(context),
};

export default async function start(node: Node): Promise<void> {
  const hosted = [
    node.host(show, showHandlers, { authorize: v1.publicSeatMap }),
    node.host(v1.account, v1.accountHandlers),
    node.host(v1.order, v1.orderHandlers),
    v1.hostCheckout(node),
  ];
  await Promise.all(hosted.map((it) => it.whenReady({ timeout: "5m" })));
  node.serve(shop, {
    ...v1.shopHandlers(node),
    hold: ({ show: key, ...hold }) => node.session(show, key).hold(hold),
    guests: (key) => node.session(show, key).guests(),
  }, { authorize: (request) => request.method === "guests" || v1.ownPurchases(request) });
}
