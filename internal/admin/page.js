// The server renders the page. Every two seconds this takes what has changed into it, and leaves the rest alone, so that a tooltip
// and a selected command stay.
const every = 2000

function update(old, fresh) {
  // If the order changes, a selected command must not turn into that of another database.
  const isOther = old.nodeName !== fresh.nodeName || old.id !== fresh.id
  if (isOther || old.childNodes.length !== fresh.childNodes.length) {
    old.replaceWith(fresh.cloneNode(true))
    return
  }
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data
    return
  }
  for (const a of [...old.attributes ?? []]) if (!fresh.hasAttribute(a.name)) old.removeAttribute(a.name)
  for (const a of fresh.attributes ?? []) if (old.getAttribute(a.name) !== a.value) old.setAttribute(a.name, a.value)
  const children = [...fresh.childNodes]
  ;[...old.childNodes].forEach((child, i) => update(child, children[i]))
}

async function refresh() {
  if (document.hidden) return
  const silent = document.getElementById('silent')
  try {
    const answer = await fetch('.', { signal: AbortSignal.timeout(5000) })
    if (!answer.ok) throw new Error(answer.statusText)
    const fresh = new DOMParser().parseFromString(await answer.text(), 'text/html')
    document.title = fresh.title
    update(document.querySelector('main'), fresh.querySelector('main'))
    silent.hidden = true
  } catch {
    silent.hidden = false
  }
}

setInterval(refresh, every)
document.addEventListener('visibilitychange', refresh)
