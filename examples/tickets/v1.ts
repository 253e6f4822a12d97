/** The ticket shop. Every node runs this program; README.md has the commands. */
import {
  type Authorize,
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Handlers,
  isServiceError,
  type Node,
  serviceError,
  type SessionHandlers,
} from "@mycnet/runtime";
import { z } from "zod";

export const seatCents = 2500;
export const showName = z.enum(["hamlet", "macbeth", "othello", "tempest"]);
const seat = z.string().regex(/^[A-J](1[0-6]|[1-9])$/);
/** The subject of a user's JWT. No seat map includes it. */
const customer = z.string().regex(/^[\w-]{1,64}$/);
const purchase = z.object({ customer, seats: z.array(seat).min(1).max(160) });
const ticket = z.object({ show: showName, seat });

export const holdInput = z.object({ customer, seat, seconds: z.int().min(1).max(300).default(60) });
/** A held or sold seat. A sold one has no `heldUntil`. */
export const takenSeat = z.object({ customer, heldUntil: z.number().optional() });
export const seatView = z.object({ seat, status: z.enum(["free", "held", "sold"]) });
export const seatEvent = seatView.extend({ revision: z.int() });

/** The seats of one show. `revision` counts events, so a page can skip those that its map has. */
export const show = defineSession("show", {
  version: 1,
  shards: 4,
  state: z.object({ revision: z.int(), seats: z.record(z.string(), takenSeat) }),
  events: seatEvent,
  errors: { soldOut: z.object({ seat }) },
  methods: {
    map: {
      input: z.void(),
      output: z.object({ revision: z.int(), seats: z.array(seatView) }),
      readOnly: true,
    },
    hold: { input: holdInput, output: z.void() },
    sell: { input: purchase, output: z.void() },
    expire: { input: z.void(), output: z.void() },
  },
});

/** The tickets of one customer. */
export const wallet = defineSession("wallet", {
  version: 1,
  shards: 4,
  state: z.object({ tickets: z.array(ticket) }),
  methods: {
    add: { input: z.array(ticket), output: z.void() },
    list: { input: z.void(), output: z.array(ticket), readOnly: true },
  },
});

/** Browsers make all their changes through this service. */
export const shop = defineService("shop", {
  version: 1,
  errors: { soldOut: show.errors.soldOut },
  httpStatuses: { soldOut: 409 },
  methods: {
    hold: { input: holdInput.extend({ show: showName }), output: z.void(), idempotent: true },
    checkout: {
      input: purchase.extend({ show: showName, order: z.uuid() }),
      output: z.array(ticket),
      idempotent: true,
      timeout: "10s",
    },
    tickets: { input: customer, output: z.array(ticket), idempotent: true },
  },
});

/** One order: it is either paid and booked, or refunded. */
export const checkout = defineWorkflow("checkout", {
  version: 1,
  input: purchase.extend({ show: showName }),
  output: z.array(ticket),
  status: z.enum(["charging", "booking"]),
  blockOnBugs: true,
});

export const receipts = defineQueue("receipts", { version: 1, input: checkout.workflow.input });

// Who may do what through the gateway. An order's id starts with its customer.
export const publicSeatMap = ({ method }: { method: string }): boolean =>
  method === "map" || method === "subscribe";
const ownOrders: Authorize<typeof checkout> = ({ client, key }) =>
  client.name === `jwt:${key.split("/")[0]}`;
export const ownPurchases: Authorize<typeof shop> = ({ client, method, input }) =>
  client.name === `jwt:${method === "tickets" ? input : input.customer}`;

type ShowState = z.infer<typeof show.session.state>;

/** The part of a handler's context that is used here. The context of a later version fits it. */
interface ShowContext {
  readonly state: ShowState;
  publish(event: z.infer<typeof seatEvent>): void;
  setTimer(name: string, timer: { method: "expire"; after: Date }): void;
}

export function viewOf({ seats }: ShowState, seat: string): z.infer<typeof seatView> {
  return { seat, status: !seats[seat] ? "free" : seats[seat].heldUntil ? "held" : "sold" };
}

/** Gives a seat to a customer: until `heldUntil`, or for good. */
function take(context: ShowContext, seat: string, customer: string, heldUntil?: number): void {
  const { state } = context;
  const taken = state.seats[seat];
  if (taken && (taken.customer !== customer || !taken.heldUntil)) {
    throw serviceError(show, "soldOut", { seat });
  }
  // The spread keeps the fields that a later version has stored.
  state.seats[seat] = { ...taken, customer, heldUntil };
  context.publish({ ...viewOf(state, seat), revision: ++state.revision });
}

/** Frees the seats whose holds have ended. One timer serves all: a session can have only 64. */
function expire(context: ShowContext): void {
  const { state } = context;
  let next = Infinity;
  for (const [seat, { heldUntil = Infinity }] of Object.entries(state.seats)) {
    if (heldUntil > Date.now()) {
      next = Math.min(next, heldUntil);
      continue;
    }
    delete state.seats[seat];
    context.publish({ ...viewOf(state, seat), revision: ++state.revision });
  }
  if (next < Infinity) context.setTimer("expire", { method: "expire", after: new Date(next) });
}

export const showHandlers = {
  create: () => ({ revision: 0, seats: {} }),
  map: (_, { state }: ShowContext) => ({
    revision: state.revision,
    seats: Object.keys(state.seats).map((seat) => viewOf(state, seat)),
  }),
  hold({ customer, seat, seconds }, context: ShowContext) {
    take(context, seat, customer, Date.now() + seconds * 1000);
    expire(context);
  },
  sell({ customer, seats }, context: ShowContext) {
    for (const seat of seats) take(context, seat, customer);
  },
  expire: (_, context: ShowContext) => expire(context),
} satisfies SessionHandlers<typeof show>;

export const walletHandlers: SessionHandlers<typeof wallet> = {
  create: () => ({ tickets: [] }),
  add: (tickets, { state }) => void state.tickets.push(...tickets),
  list: (_, { state }) => state.tickets,
};

/** Stand-ins for a payment provider and a mail service, which ignore a repeated key. */
export const providers = {
  charge: (cents: number, key: string): void => console.error(`charge ${key}: ${cents} cents`),
  mail: (text: string, key: string): void => console.error(`mail ${key}: ${text}`),
};

/** Runs the orders, and sends their receipts. */
export function hostCheckout(node: Node): ReturnType<Node["host"]> {
  node.work(receipts, ({ show, seats }, job) => providers.mail(`${seats} for ${show}`, job.id));
  return node.host(checkout, async (order, run) => {
    const { customer, seats } = order;
    const cents = seats.length * seatCents;
    run.setStatus("charging");
    await run.step("charge", ({ idempotencyKey }) => providers.charge(cents, idempotencyKey), {
      undo: (_, { idempotencyKey }) => providers.charge(-cents, idempotencyKey),
    });
    run.setStatus("booking");
    return await run.transaction("book", async (tx) => {
      const tickets = seats.map((seat) => ({ show: order.show, seat }));
      await tx.session(show, order.show).sell({ customer, seats });
      await tx.session(wallet, customer).add(tickets);
      await tx.queue(receipts).add(order);
      return tickets;
    });
  }, { authorize: ownOrders });
}

/** The shop declares `soldOut` too, so a show's error reaches the caller. */
export function shopHandlers(node: Node): Handlers<typeof shop> {
  return {
    hold: ({ show: key, ...hold }) => node.session(show, key).hold(hold),
    async checkout({ order, ...input }) {
      const run = await node.workflow(checkout, `${input.customer}/${order}`).start(input);
      return await run.result().catch((error) => {
        throw isServiceError(show, error.cause) ? error.cause : error;
      });
    },
    tickets: (customer) => node.session(wallet, customer).list(),
  };
}

export default async function start(node: Node): Promise<void> {
  const hosted = [
    node.host(show, showHandlers, { authorize: publicSeatMap }),
    node.host(wallet, walletHandlers),
    hostCheckout(node),
  ];
  await Promise.all(hosted.map((it) => it.whenReady({ timeout: "5m" })));
  node.serve(shop, shopHandlers(node), { authorize: ownPurchases });
}
