/// Counts the open sockets of a transport, including those whose link has already ended, so that shutdown can wait for
/// them.
final class OpenSockets {
    private var count = 0
    private var waiters: [() -> Void] = []

    func recordOpened() { count += 1 }

    func recordClosed() {
        count -= 1
        guard count == 0 else { return }
        let due = waiters
        waiters = []
        for waiter in due { waiter() }
    }

    /// Calls `completion` once no socket is open, which may be immediately.
    func whenAllClosed(_ completion: @escaping () -> Void) {
        if count > 0 { waiters.append(completion) } else { completion() }
    }
}
