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

document.querySelector("#form-post form")?.requestSubmit();

const printButton = document.querySelector("#print");
printButton?.removeAttribute("hidden");
printButton?.addEventListener("click", () => print());

// A row's link in the access review leads away and back, which would clear the selection.
const review = document.querySelector("form#review");
if (review) {
  const boxes = [...review.querySelectorAll("input.select")];
  const kept = new Set(sessionStorage.getItem("review")?.split(" "));
  sessionStorage.removeItem("review");
  for (const box of boxes) box.checked ||= kept.has(box.value);
  review.addEventListener("click", (event) => {
    const ticked = boxes.filter((box) => box.checked).map((box) => box.value);
    if (event.target.closest("tbody a")) sessionStorage.setItem("review", ticked.join(" "));
  });
}

// Adds a show-password button to each password field.
for (const box of document.querySelectorAll(".password")) {
  const input = box.querySelector("input");
  const button = Object.assign(document.createElement("button"), { type: "button", className: "button quiet" });
  const show = (shown) => {
    input.type = shown ? "text" : "password";
    button.textContent = shown ? box.dataset.hide : box.dataset.show;
    button.setAttribute("aria-label", `${button.textContent}: ${input.labels[0].textContent}`);
  };
  show(false);
  button.setAttribute("aria-controls", input.id);
  button.addEventListener("click", () => show(input.type === "password"));
  // Browsers remember what is sent from a text field, and offer it to the next person.
  input.form.addEventListener("submit", () => show(false));
  box.append(button);
}
