/** Preloaded into each test process: prints the times that timings.ts reads. It needs Linux. */

/** Prints the seconds of CPU time so far, with those of finished children, and of wall time. */
function printTimes(label: string): void {
  if (Deno.build.os !== "linux") return;
  // After the name in parentheses: utime, stime, cutime and cstime, in hundredths of a second.
  const fields = Deno.readTextFileSync("/proc/self/stat").replace(/^.*\) /s, "").split(" ");
  const cpu = fields.slice(11, 15).reduce((sum, it) => sum + Number(it), 0) / 100;
  const wall = performance.now() / 1000;
  Deno.stdout.writeSync(new TextEncoder().encode(`\nTimes after ${label}: ${cpu} ${wall}\n`));
}

/** Adds a test that prints the times, since Deno has no hook between the files of a batch. */
export function addMark(label: string): void {
  if (Deno.build.os === "linux") Deno.test(`the end of ${label}`, () => printTimes(label));
}

addEventListener("unload", () => printTimes("all"));
