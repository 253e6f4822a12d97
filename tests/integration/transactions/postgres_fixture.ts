/** Two PostgreSQL databases, one behind each driver, and a cluster that has both. */
import pg from "pg";
import postgres from "postgres";
import type { Node, NodeOptions, Participant, TransactionBodyContext } from "../../../mod.ts";
import {
  type PostgresOptions,
  postgresParticipant,
  type PostgresTransaction,
} from "../../../postgres.ts";
import { createTestCluster } from "../../../testing.ts";
import { serverTest } from "../../conformance/discovery.ts";
import { postgresMissing, PostgresServer } from "../../harness/postgres.ts";

/** A participant of the tests. */
export type Database = Participant<PostgresTransaction>;

/** The fixture. Each database has the accounts 1 and 2, with a balance of 100. */
export interface Databases {
  readonly server: PostgresServer;
  /** Disposed before the server stops. */
  readonly stack: AsyncDisposableStack;
  readonly nodes: readonly Node[];
  /** The database behind `pg`, and the one behind `postgres`. */
  readonly databases: readonly [Database, Database];
  /** Returns the balances of both databases. */
  balances(): Promise<number[]>;
  /** Runs a statement on its own connection. */
  admin(text: string, database?: string): Promise<Record<string, unknown>[]>;
}

/** Adds an amount to an account. */
export const addSql = "UPDATE accounts SET balance = balance + $2 WHERE id = $1";

/** Options under which a transaction outlasts a slow machine. */
export const patient = { timeout: "80s", attempts: 1000 } as const;

/** Adds an amount to an account, inside a transaction. */
export async function add(
  tx: TransactionBodyContext,
  database: Database,
  id: number,
  amount: number,
) {
  return await (await tx.use(database)).query(addSql, [id, amount]);
}

/** Options of {@linkcode connect}. */
export interface ConnectOptions extends PostgresOptions {
  /** The size of each pool. */
  readonly max?: number;
  /** Precedes the participants' names. */
  readonly prefix?: string;
}

/** Creates the two participants with small pools, which are closed with the stack. */
export function connect(
  stack: AsyncDisposableStack,
  urls: readonly string[],
  { max = 4, prefix = "", ...options }: ConnectOptions = {},
): [Database, Database] {
  const pool = new pg.Pool({ connectionString: urls[0], max });
  stack.defer(() => pool.end());
  const sql = postgres(urls[1], { max, backoff: () => 0.05, onnotice: () => {} });
  stack.defer(() => sql.end());
  return [
    postgresParticipant(`${prefix}left`, pool, { lockTimeout: 200, ...options }),
    postgresParticipant(`${prefix}right`, sql, { lockTimeout: 200, ...options }),
  ];
}

/** Connects a node to both databases once more, under other names. */
export function connectAgain(
  { stack, server }: Databases,
  node: Node,
  { user, port, ...options }: ConnectOptions & { user?: string; port?: number },
): [Database, Database] {
  const urls = ["one", "two"].map((it) => server.url(it, { user, port }));
  const databases = connect(stack, urls, { prefix: "other-", ...options });
  for (const it of databases) stack.use(node.participant(it));
  return databases;
}

/** Defines a test that gets its own server. @param missing why it cannot run here. */
export function postgresTest(
  behaviour: string,
  body: (fixture: Databases) => Promise<void>,
  missing?: string,
): void {
  serverTest({ name: "PostgreSQL:", missing: postgresMissing ?? missing }, behaviour, async () => {
    await using stack = new AsyncDisposableStack();
    const server = stack.use(await PostgresServer.start());
    const admin: Databases["admin"] = async (text, database = "postgres") => {
      const client = new pg.Client(server.url(database));
      await client.connect();
      return await client.query(text).then((it: { rows: [] }) => it.rows).finally(() =>
        client.end()
      );
    };
    const names = ["one", "two"];
    for (const name of names) {
      await admin(`CREATE DATABASE ${name}`);
      await admin(
        "CREATE TABLE accounts (id int PRIMARY KEY, balance int CHECK (balance >= 0)); " +
          "INSERT INTO accounts VALUES (1, 100), (2, 100)",
        name,
      );
    }
    const databases = connect(stack, names.map((it) => server.url(it)));
    const { nodes } = stack.use(await createTestCluster(2));
    for (const node of nodes) for (const it of databases) node.participant(it);
    const balances = async () => {
      const read = (name: string) => admin("SELECT balance FROM accounts ORDER BY id", name);
      return (await Promise.all(names.map(read))).flat().map((it) => Number(it.balance));
    };
    await body({ server, stack, nodes, databases, balances, admin });
  });
}

/** Returns the options of a node on loopback: the Raft voter, or with a seed, a worker. */
export function tcpNode(id: string, seed?: string): NodeOptions {
  return {
    config: false,
    node: { id, type: seed ? "rhizomorph" : "sclerotia", bindAddress: "127.0.0.1:0" },
    plugins: {
      "identity": { insecure: true, folder: false },
      "tls": false,
      "tcp": { insecure: true },
      "admin": false,
      "http-gateway": false,
      "static": { seeds: seed ? [seed] : [] },
      "file": { inMemory: true },
      "raft": { bootstrap: seed === undefined },
    },
  };
}
