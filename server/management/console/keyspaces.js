// @ts-check
// Creates and deletes keyspaces on the page with the data.

import { Refused, attempt, call } from "./api.js";
import { find } from "./draw.js";

const value = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (find(id)).value.trim();

/** @param {{ behind: string[] }} keyspace */
const behind = ({ behind }) => behind.length ? ` These members get the change when they respond again: ${behind.join(", ")}.` : "";

/** Runs an action when a form is submitted, but not twice at the same time.
 * @param {string} id @param {() => Promise<string>} action */
function onSubmit(id, action) {
  const form = /** @type {HTMLFormElement} */ (find(id));
  let running = false;
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (running) return;
    running = true;
    await attempt(async () => {
      const text = await action();
      form.reset();
      return text;
    });
    running = false;
  };
}

/** @param {() => { name: string, id: number }} selected the keyspace that the page shows
 * @param {(name: string) => Promise<void>} show lists the keyspaces again, and shows this one */
export function manage(selected, show) {
  onSubmit("create-keyspace", async () => {
    const select = value("new-select") ? Number(value("new-select")) : undefined;
    const created = await call("/v1/keyspaces", { name: value("new-name"), level: value("new-level"), data: value("new-data"), select });
    await show(created.name);
    return `Created keyspace ${created.name}.${behind(created)}`;
  });
  onSubmit("delete-keyspace", async () => {
    const { name, id } = selected();
    if (value("delete-name") !== name) throw new Refused(`Nothing was changed. To delete the selected keyspace, type its name: ${name}`);
    const deleted = await call(`/v1/keyspaces/${name}/delete?id=${id}`, {});
    await show("default");
    return `Deleted keyspace ${name}. For a day, "quorate keyspace undelete ${name}" restores it.${behind(deleted)}`;
  });
}
