// Ignores a second click while a form is being sent. Every page works without this script.
let sentAt = -Infinity;
addEventListener("submit", (event) => {
  if (event.target.method !== "post") return;
  if (event.timeStamp - sentAt < 5000) event.preventDefault();
  else sentAt = event.timeStamp;
});
addEventListener("pageshow", (event) => {
  // A page restored by the back button may show data of a login that has ended.
  if (event.persisted) location.reload();
});
