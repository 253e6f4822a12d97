/** The browser code, for both versions. It imports only types, so it bundles no zod and no node. */
import { CallError, client, isServiceError, sessions, workflows } from "@mycnet/client";
import type { z } from "zod";
import type { checkout as checkoutFlow, showName } from "./v1.ts";
import type { seatView, shop, show } from "./v2.ts";

export { isServiceError };

type Seat = z.infer<typeof seatView>;
type Orders = z.infer<typeof shop.methods.orders.stream>;

const reconnectMs = 1000;
/** Errors that asking again would not change. */
const refusals: readonly string[] = ["permission_denied", "invalid_argument"];

export function visit(gateways: string[], key: z.infer<typeof showName>, customer: string) {
  const urls = (service: string): string[] => gateways.map((it) => `${it}/services/${service}`);
  const token = async (): Promise<string> =>
    await (await fetch(`/token?user=${encodeURIComponent(customer)}`)).text();
  const { hold, checkout, setEmail, orders } = client<typeof shop>(urls("shop"), { token });
  const { map, subscribe } = sessions<typeof show>(urls("show"))(key);
  const cart = new Set<string>();
  /** An order whose outcome is unknown. The next `buy` repeats it, so that it commits once. */
  let pending: { order: string; seats: string[] } | undefined;
  return {
    async hold(seat: string, guest: string): Promise<void> {
      await hold({ show: key, customer, seat, ...(guest && { guest }) });
      cart.add(seat);
    },
    setEmail: (email: string): Promise<void> => setEmail({ customer, email }),
    /** The customer's latest orders, and again after each change. */
    async *orders(): AsyncGenerator<Orders> {
      // A service's stream ends with its gateway. Each item is the whole list, so just ask again.
      while (true) {
        try {
          yield* orders({ customer });
        } catch (error) {
          if (error instanceof CallError && refusals.includes(error.code)) throw error;
        }
        await new Promise((resolve) => setTimeout(resolve, reconnectMs));
      }
    },
    /** Returns the run of an order. */
    order: workflows<typeof checkoutFlow>(urls("checkout"), { token }),
    /** Buys the held seats, and returns them. */
    async buy(): Promise<string[] | undefined> {
      if (!pending && cart.size === 0) return undefined;
      const order = pending ??= { order: crypto.randomUUID(), seats: [...cart] };
      await checkout({ show: key, customer, ...order }).catch((error) => {
        if (isServiceError(error)) pending = undefined;
        throw error;
      });
      pending = undefined;
      for (const seat of order.seats) cart.delete(seat);
      return order.seats;
    },
    /** The seats that are taken now, and then every change. It resumes at any gateway. */
    async *seats(): AsyncGenerator<Seat> {
      const { revision, seats } = await map();
      yield* seats;
      // Starting with the oldest kept event covers the changes since the map was read.
      for await (const { value } of subscribe({ after: 0 })) {
        if (value.revision <= revision) continue;
        if (value.status === "free") cart.delete(value.seat);
        yield value;
      }
    },
  };
}
