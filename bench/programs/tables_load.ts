/** The work of bench/tables.ts, which its two clients do through their own drivers. */
import type { Commands } from "../lib/program.ts";
import { below, listOf, newInvoice, repeat, words } from "./sample_data.ts";

/** A record of about 10 KB. */
export interface Account {
  readonly views: number;
  readonly invoices: ReturnType<typeof newInvoice>[];
}

/** A record of about 200 bytes, in an index by owner and time. */
export interface Ticket {
  readonly owner: number;
  readonly title: string;
  readonly body: string;
  readonly views: number;
  readonly openedAt: Date;
}

/** What a client does with its two tables. */
export interface TableStore {
  putAccount(key: string, account: Account): Promise<unknown>;
  getAccount(key: string): Promise<unknown>;
  setViews(key: string, views: number): Promise<unknown>;
  addTickets(tickets: readonly { key: string; state: Ticket }[]): Promise<unknown>;
  getTickets(keys: string[]): Promise<unknown>;
  page(owner: number): Promise<unknown>;
  count(): Promise<unknown>;
  /** Changes one ticket. */
  view(key: string): Promise<unknown>;
  list(prefix: string): Promise<unknown>;
  scan(): Promise<unknown>;
  updateMany(prefix: string): Promise<unknown>;
  deleteMany(prefix: string): Promise<unknown>;
}

const accounts = 400;
const ticketsOfOwner = 30;
/** The keys of a prefix that `list` reads. */
const listedKeys = 100;

/** Returns the commands of a client. Most take the number of operations. */
export function tableCommands(store: TableStore, tickets: number): Commands {
  const invoiceLists = listOf(50, () => listOf(12, newInvoice));
  const bodies = listOf(997, () => words(20));
  const owners = Math.ceil(tickets / ticketsOfOwner);
  const keyAt = (at: number, prefix = "t"): string =>
    `${prefix}${Math.floor(at / listedKeys)}-${at % listedKeys}`;
  const addTickets = (count: number, prefix: string): Promise<unknown> =>
    store.addTickets(listOf(count, (at) => ({
      key: keyAt(at, prefix),
      state: {
        owner: at % owners,
        title: `Ticket ${at}`,
        body: bodies[at % bodies.length],
        views: 0,
        openedAt: new Date(1.7e12 + 1001 * at),
      },
    })));
  const anyTicket = (): string => keyAt(below(tickets));
  const times = (inFlight: number, work: (at: number) => unknown) => (count: unknown) =>
    repeat(count as number, inFlight, work);
  return {
    put: times(128, (at) => {
      const invoices = invoiceLists[below(invoiceLists.length)];
      return store.putAccount(`a${at % accounts}`, { views: 0, invoices });
    }),
    get: times(128, (at) => store.getAccount(`a${at % accounts}`)),
    update: times(128, (at) => store.setViews(`a${at % accounts}`, below(1e6))),
    fill: () => addTickets(tickets, "t").then(() => {}),
    getMany: times(4, () => store.getTickets(listOf(100, anyTicket))),
    page: times(4, () => store.page(below(owners))),
    count: times(1, () => store.count()),
    countBesideWrites: times(1, async () => {
      await repeat(20, 20, () => store.view(anyTicket()));
      await store.count();
    }),
    list: times(4, () => store.list(`t${below(tickets / listedKeys)}-`)),
    scan: () => store.scan(),
    addExtra: (count) => addTickets(count as number, "x").then(() => {}),
    updateMany: () => store.updateMany("x").then(() => {}),
    deleteMany: () => store.deleteMany("x").then(() => {}),
  };
}
