// Code that was typed against the contexts of releases 3 and 4. `deno task check` is the test.
import type { z } from "zod";
import type {
  CallContext,
  CronContext,
  Handlers,
  JobContext,
  JobHandler,
  Methods,
  Node,
  QueueDefinition,
  ServiceDefinition,
  SessionContext,
  SessionDefinition,
  SessionHandlers,
  StepContext,
  StepEmitter,
  StepOptions,
  TransactionContext,
  WorkflowBody,
  WorkflowDefinition,
  WorkflowRun,
} from "../../mod.ts";
import type { account } from "./programs/accounts.ts";

type Greeter = ServiceDefinition<{ hello: { input: z.ZodString; output: z.ZodString } }>;
type Flow = WorkflowDefinition<z.ZodString, z.ZodString>;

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

Deno.test("a test double needs no log, and inline handlers have one", () => {
  void ((handlers: Handlers<Greeter>, context: CallContext) => handlers.hello("Ada", context));
  void ((handler: JobHandler<QueueDefinition>, job: JobContext) => handler(null, job));
  void ((node: Node, type: Greeter, old: Handlers<Greeter>) => [
    node.serve(type, old),
    node.serve(type, { hello: (it, context) => (context.log.info(it), old.hello(it, context)) }),
  ]);
  void ((node: Node, jobs: QueueDefinition, old: (context: CronContext) => void) => [
    node.work(jobs, (_, { log }) => log.info("Working")),
    node.cron("old", "* * * * *", old),
    node.cron("new", "* * * * *", ({ log }) => log.info("Running")),
  ]);
});

Deno.test("generic code passes on handlers that know of no log", () => {
  void (<M extends Methods>(
    node: Node,
    type: ServiceDefinition<M>,
    handlers: Handlers<ServiceDefinition<M>>,
  ) => node.serve(type, handlers));
  void (<D extends QueueDefinition>(node: Node, type: D, handler: JobHandler<D>) =>
    node.work(type, handler));
});

Deno.test("a run's test double needs no log, and inline bodies and steps have one", () => {
  void ((options: StepOptions<string>, context: StepContext) => options.undo?.("id", context));
  void ((parts: Omit<WorkflowRun, "log">, context: StepContext & StepEmitter): WorkflowRun => ({
    ...parts,
    step: (_name, work) => Promise.resolve(work(context)),
  }));
  void ((body: WorkflowBody<Flow>, run: WorkflowRun<Flow>) => body("Ada", run));
  void (<D extends WorkflowDefinition>(node: Node, type: D, body: WorkflowBody<D>) =>
    node.host(type, body));
  void ((node: Node, type: Flow, old: WorkflowBody<Flow>, options: StepOptions<void>) => [
    node.host(type, old),
    node.host(type, async (input, run) => {
      run.log.info(input);
      await run.step("old", (_: StepContext) => {}, options);
      await run.step("new", ({ log }) => log.info("Doing"), {
        undo: (_, { log }) => log.info("Undoing"),
      });
      await run.child("child", type, input, { undo: (_, { log }) => log.info("Undoing") });
      return old(input, run);
    }),
  ]);
});
