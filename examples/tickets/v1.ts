/** The ticket shop. Every node runs this program; README.md has the commands. */
import {
  type Authorize,
  codeOf,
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
const orderInput = purchase.extend({ show: showName });
const bookedOrder = orderInput.extend({ bookedAt: z.date() });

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

/** One customer. No two have the same email. */
export const account = defineSession("account", {
  version: 1,
  shards: 4,
  state: z.object({ email: z.email().optional() }),
  methods: {
    setEmail: { input: z.email(), output: z.void() },
    email: { input: z.void(), output: z.email().optional(), readOnly: true },
  },
  indexes: { byEmail: { on: ["email"], unique: true } },
});

/** One paid order, under the id of its checkout. */
export const order = defineSession("order", {
  version: 1,
  shards: 4,
  state: bookedOrder,
  methods: { book: { input: orderInput, output: z.void() } },
  indexes: { byCustomer: { on: ["customer"], orderBy: "bookedAt" } },
});

/** Browsers make all their changes through this service. */
export const shop = defineService("shop", {
  version: 1,
  errors: { soldOut: show.errors.soldOut, emailTaken: z.object({ email: z.string() }) },
  httpStatuses: { soldOut: 409, emailTaken: 409 },
  methods: {
    hold: { input: holdInput.extend({ show: showName }), output: z.void(), idempotent: true },
    checkout: {
      input: orderInput.extend({ order: z.uuid() }),
      output: z.array(ticket),
      idempotent: true,
      timeout: "10s",
    },
    setEmail: {
      input: z.object({ customer, email: z.email() }),
      output: z.void(),
      idempotent: true,
    },
    orders: {
      input: z.object({ customer }),
      stream: z.array(bookedOrder.extend({ id: z.string() })),
      endless: true,
      idempotent: true,
    },
  },
});

/** One order: it is either paid and booked, or refunded. */
export const checkout = defineWorkflow("checkout", {
  version: 1,
  input: orderInput,
  output: z.array(ticket),
  status: z.enum(["charging", "booking"]),
});

export const receipts = defineQueue("receipts", { version: 1, input: orderInput });

// Who may do what through the gateway. An order's id starts with its customer.
export const publicSeatMap = ({ method }: { method: string }): boolean =>
  method === "map" || method === "subscribe";
const ownOrders: Authorize<typeof checkout> = ({ client, key }) =>
  client.name === `jwt:${key.split("/")[0]}`;
export const ownPurchases: Authorize<typeof shop> = ({ client, input }) =>
  client.name === `jwt:${input.customer}`;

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

export const accountHandlers: SessionHandlers<typeof account> = {
  create: () => ({}),
  // An index compares strings exactly, so the address is stored in lower case.
  setEmail: (email, { state }) => void (state.email = email.toLowerCase()),
  email: (_, { state }) => state.email,
};

export const orderHandlers: SessionHandlers<typeof order> = {
  // Never stored: `book` replaces it.
  create: () => ({ customer: "nobody", show: "hamlet", seats: ["A1"], bookedAt: new Date(0) }),
  book: (input, { state }) => void Object.assign(state, input, { bookedAt: new Date() }),
};

/** Stand-ins for a payment provider and a mail service, which ignore a repeated key. */
export const providers = {
  charge: (cents: number, key: string): void => console.error(`charge ${key}: ${cents} cents`),
  mail: (text: string, key: string): void => console.error(`mail ${key}: ${text}`),
};

/** Runs the orders, and sends their receipts. */
export function hostCheckout(node: Node): ReturnType<Node["host"]> {
  node.work(receipts, async ({ customer, show, seats }, job) => {
    const email = await node.session(account, customer).email();
    providers.mail(`to ${email ?? customer}: ${seats} for ${show}`, job.id);
  });
  return node.host(checkout, async (input, run) => {
    const { customer, seats } = input;
    const cents = seats.length * seatCents;
    run.setStatus("charging");
    await run.step("charge", ({ idempotencyKey }) => providers.charge(cents, idempotencyKey), {
      undo: (_, { idempotencyKey }) => providers.charge(-cents, idempotencyKey),
    });
    run.setStatus("booking");
    return await run.transaction("book", async (tx) => {
      await tx.session(show, input.show).sell({ customer, seats });
      await tx.session(order, run.id).book(input);
      await tx.queue(receipts).add(input);
      return seats.map((seat) => ({ show: input.show, seat }));
    });
  }, { authorize: ownOrders });
}

/** The shop declares `soldOut` too, so a show's error reaches the caller. */
export function shopHandlers(node: Node): Handlers<typeof shop> {
  return {
    hold: ({ show: key, ...hold }) => node.session(show, key).hold(hold),
    async checkout({ order: id, ...input }) {
      const run = await node.workflow(checkout, `${input.customer}/${id}`).start(input);
      return await run.result().catch((error) => {
        throw isServiceError(show, error.cause) ? error.cause : error;
      });
    },
    async setEmail({ customer, email }) {
      await node.session(account, customer).setEmail(email).catch((error) => {
        if (codeOf(error) !== "unique_violation") throw error;
        throw serviceError(shop, "emailTaken", { email });
      });
    },
    async *orders({ customer }, { signal }) {
      const mine = node.sessions(order).index("byCustomer", { customer });
      for await (const items of mine.watch({ order: "desc", limit: 20, signal })) {
        yield items.map(({ key, state }) => ({ ...state, id: key }));
      }
    },
  };
}

export default async function start(node: Node): Promise<void> {
  const hosted = [
    node.host(show, showHandlers, { authorize: publicSeatMap }),
    node.host(account, accountHandlers),
    node.host(order, orderHandlers),
    hostCheckout(node),
  ];
  await Promise.all(hosted.map((it) => it.whenReady({ timeout: "5m" })));
  node.serve(shop, shopHandlers(node), { authorize: ownPurchases });
}
