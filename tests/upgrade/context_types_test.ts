// Code that was typed against the contexts of release 3. `deno task check` is the test.
import type {
  Node,
  QueueDefinition,
  SessionContext,
  SessionDefinition,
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

Deno.test("node.host takes handlers of any type, and gives inline ones a queue", () => {
  void (<D extends SessionDefinition>(node: Node, type: D, handlers: SessionHandlers<D>) =>
    node.host(type, handlers));
  void ((
    node: Node,
    type: typeof account,
    old: SessionHandlers<typeof account>,
    jobs: QueueDefinition,
  ) =>
    node.host(type, { ...old, add: (it, context) => (context.queue(jobs), old.add(it, context)) }));
});

Deno.test("a handler's test double needs no queue", () => {
  type Context = Omit<SessionContext<{ balance: number }, typeof account.methods, number>, "queue">;
  void ((handlers: SessionHandlers<typeof account>, context: Context) => handlers.add(1, context));
});
