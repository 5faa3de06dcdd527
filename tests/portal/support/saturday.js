// The operators' part of the connectivity test in deploy/demo/timetable.toml.

export const SESSION_ONE = "2023-06-10T18:00";
export const SESSION_TWO_ID = "S2-2023-06-10";

/** Takes the boundary after session 1, and moves the clock to the start of session 2. */
export async function openSessionTwo(deployment) {
  await deployment.clock.advanceTo("2023-06-10T20:01");
  await deployment.bothOperators(["session", "approve", SESSION_TWO_ID]);
  await deployment.retry(["session", "open", SESSION_TWO_ID, "--dry-run"]);
  await deployment.tidemark(["session", "open", SESSION_TWO_ID, "--confirm", SESSION_TWO_ID]);
  await deployment.jumpTo("2023-06-10T22:00");
}

/** Closes session 2 and rolls it over. Each must-repeat item is repeated or waived by its person, or held. */
export async function rollOver(deployment, { repeat = [], waive = [], holdRest = false } = {}) {
  await deployment.tidemark(["session", "close", SESSION_TWO_ID, "--confirm", SESSION_TWO_ID]);
  const command = ["session", "rollover", SESSION_TWO_ID, "--reason", "end of the test"];
  const decided = [...repeat, ...waive];
  if (decided.length > 0) {
    // Undecided items fail the pre-check, which lists them.
    const { stderr } = await deployment.retry([...command, "--dry-run"], [3]);
    for (const person of decided) {
      const rows = stderr.split("\n").filter((line) => /^\s*\d+ /.test(line) && line.includes(person.id));
      if (rows.length === 0) throw new Error(`no must-repeat item for ${person.id}:\n${stderr}`);
      for (const row of rows) command.push(repeat.includes(person) ? "--repeat" : "--waive", row.trim().split(" ")[0]);
    }
  }
  if (holdRest) command.push("--hold-rest");
  await deployment.retry([...command, "--dry-run"]);
  await deployment.tidemark([...command, "--confirm", SESSION_TWO_ID]);
}
