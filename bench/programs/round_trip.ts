/** The `mycnet` command of round_trip.ts, or with `script SIZE` a script that calls `importMany`. */
import process from "node:process";
import { z } from "zod";
import { runCommandLine } from "../../cli.ts";
import { connect, defineSession } from "../../mod.ts";

const types = ["scripted", "copied", "tabled"].map((name) =>
  defineSession(name, {
    version: 1,
    state: z.object({ rank: z.int(), openedAt: z.date(), text: z.string() }),
    methods: { rank: { input: z.void(), output: z.int(), readOnly: true } },
  })
);

function* sessions(size: number) {
  for (let rank = 0; rank < size; rank++) {
    const state = { rank, openedAt: new Date(rank * 1000), text: "x".repeat(170) };
    yield { key: `k${rank}`, state };
  }
}

addEventListener("unload", () => {
  const { user, system } = process.cpuUsage();
  const peakKiB = process.resourceUsage().maxRSS;
  console.error(JSON.stringify({ cpuMs: (user + system) / 1000, peakKiB }));
});

if (Deno.args[0] === "script") {
  await using node = await connect({ operator: true });
  await node.sessions(types[0]).importMany(sessions(Number(Deno.args[1])));
} else {
  await runCommandLine({
    async app(node) {
      for (const type of types) {
        await node.host(type, {
          create: () => ({ rank: 0, openedAt: new Date(0), text: "" }),
          rank: (_, { state }) => state.rank,
        }).whenReady();
      }
    },
  });
}
