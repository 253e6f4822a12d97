/** Runs a test process to its end, or kills it when it takes too long or prints too much. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { clearTimeout, setTimeout } from "node:timers";

/** How a process is run. */
export interface BoundedOptions {
  readonly cwd?: URL;
  readonly env?: Readonly<Record<string, string>>;
  readonly timeoutMinutes: number;
  /** The timeout counts from the moment at which this resolves. By default, from the start. */
  readonly timeoutStart?: Promise<void> | undefined;
}

/** How a process has ended. */
export interface Ended {
  readonly success: boolean;
  /** Both of its streams, and the reason if it was killed. */
  readonly output: string;
}

/** In characters. A process that prints for ever would otherwise fill the runner's memory. */
export const maxOutputLength = 32_000_000;
/** What is kept of each end of an output that is too long. */
const keptLength = 20_000;

/** Runs a program with its arguments. */
export async function runBounded(
  [program, ...args]: readonly string[],
  { cwd, env, timeoutMinutes, timeoutStart }: BoundedOptions,
): Promise<Ended> {
  const child = spawn(program, args, { cwd, env, stdio: ["ignore", "pipe", "pipe"] });
  const streams = [child.stdout, child.stderr];
  let output = "";

  function kill(problem: string): void {
    output += `\nKilled: it ${problem}.\n`;
    child.kill("SIGKILL");
    for (const stream of streams) stream.destroy(); // Its own children may hold the pipes open.
  }

  for (const stream of streams) {
    stream.setEncoding("utf8").on("data", (text: string) => {
      output += text;
      if (output.length <= maxOutputLength) return;
      output = `${output.slice(0, keptLength)}\n...\n${output.slice(-keptLength)}`;
      kill(`printed more than ${maxOutputLength} characters`);
    });
  }
  const closed = once(child, "close");
  await Promise.race([timeoutStart, closed]);
  const timer = setTimeout(
    () => kill(`did not finish in ${timeoutMinutes} minutes`),
    timeoutMinutes * 60_000,
  );
  const [code] = await closed;
  clearTimeout(timer);
  return { success: code === 0, output };
}
