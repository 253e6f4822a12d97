import assert from "node:assert/strict";
import { Schedule } from "./schedule.ts";

Deno.test("a time zone that only the platform knows is refused", () => {
  for (const zone of ["BST", "ist", "PST", "SystemV/EST5"]) {
    const refusal = { code: "invalid_argument", message: /not an IANA time zone/ };
    assert.throws(() => new Schedule("0 3 * * *", zone), refusal);
  }
  for (const zone of ["UTC", "CET", "EST", "GB", "Etc/GMT+1", "Europe/London"]) {
    assert.equal(new Schedule("0 3 * * *", zone).isEmpty, false);
  }
});

Deno.test("a pattern may have tabs and outer spaces, as in a crontab", () => {
  assert.equal(new Schedule(" 0\t3 \t* * *\n", "UTC").after(0), 3 * 3_600_000);
});
