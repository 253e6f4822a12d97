// Code that was typed against the contexts of release 3. `deno task check` is the test.
import type {
  Node,
  QueueDefinition,
  SessionContext,
  SessionHandlers,
  TransactionContext,
} from "../../mod.ts";
import type { account } from "./programs/accounts.ts";

Deno.test("a transaction's test double needs no queue", () => {
  type Members = "id" | "attempt" | "signal" | "deadline" | "session" | "use";
  const body = (tx: TransactionContext) => tx.id;
  void ((node: Node, double: Pick<TransactionContext, Members>, jobs: QueueDefinition) => [
    double satisfies TransactionContext,
    node.transaction(body),
    node.transaction((tx) => tx.queue(jobs)),
  ]);
});

Deno.test("a helper can pass its SessionContext on to a handler", () => {
  type Context = SessionContext<{ balance: number }, typeof account.methods, number>;
  void ((handlers: SessionHandlers<typeof account>, context: Context) => handlers.add(1, context));
});
