/** Customers of examples/tickets and the checks of their purchases, in real or virtual time. */
import assert from "node:assert/strict";
import type { Client } from "../../mod.ts";
import { showName } from "../../examples/tickets/v1.ts";
import type { shop } from "../../examples/tickets/v2.ts";

export type Version = 1 | 2;
type Show = typeof showName.options[number];
type Purchase = Parameters<Client<typeof shop>["checkout"]>[0];
type Orders = readonly { id: string; show: string; seats: readonly string[] }[];
type Seats = readonly { seat: string; status: string }[];

/** A cluster that runs the shop, as a customer of one version and an operator reach it. */
export interface Deployment {
  /** Makes one call of the shop, with no retry of its own. */
  call(version: Version, method: string, input: unknown): Promise<unknown>;
  /** Follows the list of a customer's orders. */
  orders(customer: string): AsyncIterable<Orders>;
  map(show: Show): Promise<{ seats: Seats }>;
  /** Stops a node as planned, starts it with a version, and waits until it is ready. */
  replace(id: string, version: Version): Promise<void>;
  until(what: string, condition: () => boolean | Promise<boolean>): Promise<unknown>;
}

export const ids: readonly string[] = ["a", "b", "c"];
const rows = "ABCDEFGHIJ";
const pick = <T>(items: ArrayLike<T>): T => items[Math.floor(Math.random() * items.length)];

async function firstOf<T>(stream: AsyncIterable<T>): Promise<T> {
  for await (const item of stream) return item;
  assert.fail("the stream ended without an item");
}

/** Customers who compete for seats. A new one arrives every `periodMs`, until disposal. */
export class Customers implements Disposable {
  /** The version of the page that new customers load. With 2, half of them still have the first. */
  version: Version = 1;
  calls = 0;
  soldOut = 0;
  /** The failed calls that were repeated. */
  readonly repeated: string[] = [];
  readonly #failures: string[] = [];
  readonly #shop: Deployment;
  readonly #repeatsFailures: boolean;
  readonly #timer: ReturnType<typeof setInterval>;
  readonly #visits = new Set<Promise<void>>();
  /** The checkouts that were answered with tickets. */
  readonly #orders: Purchase[] = [];
  /** The names on sold seats, by `show/seat`. */
  readonly #guests = new Map<string, string>();
  #row = 0;
  #served = 0;

  /** @param repeatsFailures repeats a failed call, as a customer does after a crash. */
  constructor(shop: Deployment, periodMs: number, repeatsFailures = false) {
    this.#shop = shop;
    this.#repeatsFailures = repeatsFailures;
    this.#timer = setInterval(() => {
      if (this.#visits.size >= 8) return; // A slow machine gets less load.
      const visit: Promise<void> = this.#visit(this.version === 2 ? pick([1, 2]) : 1)
        .catch((error) => void this.#failures.push(`${error}`))
        .finally(() => (this.#served++, this.#visits.delete(visit)));
      this.#visits.add(visit);
    }, periodMs);
  }

  /** Opens the next row, so that free seats never run out, and waits for more customers. */
  async progress(count = 8): Promise<void> {
    this.#row = (this.#row + 1) % rows.length;
    const target = this.#served + count;
    await this.#shop.until(`${count} more customers`, () => this.#served >= target);
    assert.deepEqual(this.#failures, []);
  }

  /** Waits for the customers who are in the shop now. */
  async settle(): Promise<void> {
    await Promise.all(this.#visits);
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
  }

  /** Ends the load. Every sold seat must have one buyer, who was told so and has its order. */
  async checkSales(): Promise<readonly Purchase[]> {
    this[Symbol.dispose]();
    await this.settle();
    assert.deepEqual(this.#failures, []);
    const sold: string[] = [];
    for (const { customer, show, seats, order } of this.#orders) {
      const listed = await firstOf(this.#shop.orders(customer));
      assert.deepEqual(
        listed.map((it) => [it.id, it.show, it.seats]),
        [[`${customer}/${order}`, show, seats]],
      );
      sold.push(...seats.map((seat) => `${show}/${seat}`));
    }
    assert.deepEqual(sold.filter((it, at) => sold.indexOf(it) !== at), [], "sold twice");
    assert.ok(sold.length > 0 && this.soldOut > 0, "the customers did not compete");
    await this.#shop.until("the holds to end", async () => {
      return (await this.#taken()).every(({ status }) => status === "sold");
    });
    assert.deepEqual((await this.#taken()).map(({ seat }) => seat).sort(), sold.sort());
    return this.#orders;
  }

  /** Every name that the second version stored must still be there. It needs such a node. */
  async checkGuests(): Promise<void> {
    const found = new Map<string, string>();
    for (const show of showName.options) {
      const guests = await this.#shop.call(2, "guests", show) as Record<string, string>;
      for (const [seat, guest] of Object.entries(guests)) found.set(`${show}/${seat}`, guest);
    }
    assert.ok(this.#guests.size > 0, "no customer has left a name");
    assert.deepEqual(found, this.#guests);
  }

  async #taken(): Promise<Seats> {
    const maps = showName.options.map(async (show) =>
      (await this.#shop.map(show)).seats.map((it) => ({ ...it, seat: `${show}/${it.seat}` }))
    );
    return (await Promise.all(maps)).flat();
  }

  async #visit(version: Version): Promise<void> {
    const [show, customer] = [pick(showName.options), crypto.randomUUID()];
    const anySeat = () => `${rows[this.#row]}${1 + Math.floor(Math.random() * 16)}`;
    const seat = anySeat();
    const guest = version === 2 ? `guest ${this.calls}` : undefined;
    const leaves = Math.random() < 0.2;
    if (version === 2) await this.#call(2, "guests", show);
    // With 31 seconds, the second version sets its timer for one second later.
    const hold = { show, customer, seat, seconds: leaves ? 1 : 31, ...(guest && { guest }) };
    if (await this.#call(version, "hold", hold) === "soldOut" || leaves) return;

    // The second seat is not held, so checkouts compete too.
    for (const seats of [[...new Set([seat, anySeat()])], [seat]]) {
      const order: Purchase = { show, customer, seats, order: crypto.randomUUID() };
      const tickets = await this.#call(version, "checkout", order);
      if (tickets === "soldOut") continue;
      this.#orders.push(order);
      if (guest) this.#guests.set(`${show}/${seat}`, guest);
      if (Math.random() < 0.3) {
        assert.deepEqual(await this.#call(version, "checkout", order), tickets, "a repeat");
      }
      return;
    }
    assert.fail(`${show}/${seat} was sold to another customer while it was held`);
  }

  async #call(version: Version, method: string, input: unknown): Promise<unknown> {
    while (true) {
      this.calls++;
      try {
        return await this.#shop.call(version, method, input);
      } catch (error) {
        if (Object(error).errorName === "soldOut") return (this.soldOut++, "soldOut");
        const failure = `${method} of version ${version}: ${Object(error).code}: ${error}`;
        if (!this.#repeatsFailures) throw failure;
        this.repeated.push(failure);
        await new Promise((resolve) => setTimeout(resolve, 200));
      }
    }
  }
}

/** Deploys the second version node by node under load, rolls it back, and checks the sales. */
export async function deployAndRollBack(shop: Deployment, customers: Customers): Promise<void> {
  await customers.progress();
  for (const id of ids) {
    await shop.replace(id, 2);
    customers.version = 2;
    await customers.progress();
  }
  for (const id of ids.toReversed()) {
    if (id === ids[0]) {
      // No node could answer what only the second version has.
      customers.version = 1;
      await customers.settle();
    }
    await shop.replace(id, 1);
    await customers.progress();
  }
  await customers.checkSales();
  await shop.replace(ids[0], 2);
  await customers.checkGuests();
}
