/** The kinds of work that a scheduler starts. */
import { defineQueue, defineWorkflow } from "../../../../mod.ts";
import { type Input, type Kind, schemaOf } from "./adapter.ts";

export const job: Kind = {
  name: "job",
  guarantee: "at least once",
  isStored: true,
  define(name, version) {
    const input = schemaOf(version);
    const queue = defineQueue(name, { version, input });
    return {
      serve: (node, run) => node.work(queue, run),
      submit: (node, input, { idempotencyKey, timeout, signal }) =>
        node.queue(queue).add(input, { timeout, signal, id: idempotencyKey }),
      async submitAndCancel(node, input) {
        const { id } = await node.queue(queue).add(input, { delay: "1s" });
        await node.queue(queue).cancel(id);
      },
      committed: {
        submit: (sender, input) => sender.queue(queue).add(input, { id: input.id }),
        repeat: (node, input) => node.queue(queue).add(input, { id: input.id }),
      },
    };
  },
};

export const workflowStep: Kind = {
  name: "workflow step",
  guarantee: "at least once",
  isStored: true,
  define(name, version) {
    const flow = defineWorkflow(name, { version, shards: 1, input: schemaOf(version) });
    return {
      serve: (node, run) =>
        node.host(flow, async (input, body) => {
          await body.sleep("first", "1s");
          await body.step("work", () => run(input));
        }),
      submit: (node, input, { idempotencyKey = crypto.randomUUID(), timeout, signal }) =>
        node.workflow(flow, idempotencyKey).start(input, { timeout, signal }),
      async submitAndCancel(node, input) {
        await node.workflow(flow, input.id).start(input);
        await node.workflow(flow, input.id).cancel();
      },
      committed: {
        submit: (sender, input) => sender.workflow(flow, input.id).start(input),
        repeat: (node, input) => node.workflow(flow, input.id).start(input),
      },
    };
  },
};

export const cronJob: Kind = {
  name: "cron job",
  guarantee: "at most once",
  isStored: true,
  define(name) {
    // A cron job has no caller. Each submitted input stands for the next scheduled time.
    const waiting: Input[] = [];
    const byTime = new Map<number, Input | undefined>();
    let registration: AsyncDisposable;
    return {
      serve(node, run) {
        registration = node.cron(name, "*/5 * * * * *", {}, async ({ at }) => {
          if (!byTime.has(+at)) byTime.set(+at, waiting.shift());
          const input = byTime.get(+at);
          if (input !== undefined) await run(input);
        });
      },
      submit: (_node, input) => Promise.resolve(waiting.push(structuredClone(input))),
      async submitAndCancel(_node, input) {
        await using _disposed = registration;
        waiting.push(input);
      },
    };
  },
};
