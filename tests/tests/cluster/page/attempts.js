// Tries each way for a page to reach the API at `api`, and returns those that let it read. Each URL names its way.
async api => {
  const add = (tag, properties) => document.body.appendChild(Object.assign(document.createElement(tag), properties));
  const succeeds = (target, event) => new Promise(resolve => {
    target.addEventListener(event, () => resolve(true));
    target.addEventListener("error", () => resolve(false));
  });
  const credentials = "include";

  const submitted = succeeds(add("iframe", { name: "result" }), "load");
  add("form", { method: "post", action: `${api}/shards/own/form`, target: "result" }).submit();
  await submitted;
  await fetch(`${api}/shards/own/no-cors`, { method: "POST", mode: "no-cors", body: "x", credentials }).catch(() => {});

  const source = new EventSource(`${api}/feed?prefix=own/events`, { withCredentials: true });
  const reads = {
    events: await succeeds(source, "caught-up").finally(() => source.close()),
    fetch: await fetch(`${api}/entries/own/fetch`, { credentials }).then(response => response.ok, () => false),
    script: await succeeds(add("script", { src: `${api}/entries/own/script` }), "load"),
  };
  return Object.keys(reads).filter(way => reads[way]).join();
}
