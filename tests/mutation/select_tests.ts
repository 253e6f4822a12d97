/** Preloaded into a test process: registers only the tests that its instructions select. */
import { instructions, startTest } from "./probe.ts";

const register = Deno.test;
let registered = 0;

function registerIfSelected(...args: Parameters<typeof register>): void {
  const index = registered++;
  if (index < instructions.firstTest || index > instructions.lastTest) return;
  const first: string | { name?: string } = args[0];
  const name = typeof first === "string" ? first : first.name ?? "";
  register(`the start of test ${index}`, () => startTest(index, name));
  register(...args);
}

Object.defineProperty(Deno, "test", { value: Object.assign(registerIfSelected, register) });
