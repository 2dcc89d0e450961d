import Foundation

/// Identifies a process despite PID reuse: by its PID, its start time (ticks since boot, from `/proc/PID/stat`) and the
/// machine's boot ID. A signal is sent only if all three still match.
struct ProcessIdentity: Codable, Hashable, Sendable {
    enum State: Sendable {
        case running
        /// Suspended by SIGSTOP.
        case stopped
        /// The process has exited. A zombie counts as exited once all its threads are gone.
        case exited
    }

    let pid: Int32
    let startTicks: UInt64
    let boot: String

    /// Identifies the process that currently has this PID. Returns nil if there is none.
    init?(pid: Int32) {
        guard let status = Self.readProcStat(of: pid), let boot = Self.currentBootID else { return nil }
        self.pid = pid
        startTicks = status.startTicks
        self.boot = boot
    }

    var state: State {
        guard boot == Self.currentBootID, let status = Self.readProcStat(of: pid), status.startTicks == startTicks
        else {
            return .exited
        }
        switch status.letter {
        // The letter describes only the main thread. The process holds its ports and locks until the last thread exits.
        case "Z", "X", "x": return status.threadCount > 1 ? .running : .exited
        case "T", "t": return .stopped
        default: return .running
        }
    }

    var isAlive: Bool { state != .exited }

    /// Sends a signal. Returns false if the process has exited or may not be signalled.
    @discardableResult
    func sendSignal(_ number: Int32) -> Bool {
        isAlive && kill(pid, number) == 0
    }

    /// Asks a node to shut down gracefully, without interrupting a shutdown that is already in progress.
    func requestNodeShutdown() {
        // A node of an earlier release would be killed by the repeatable signal.
        sendSignal(handlesSignal(repeatableShutdownSignal) ? repeatableShutdownSignal : SIGTERM)
        // A suspended process handles the request only after it is resumed.
        sendSignal(SIGCONT)
    }

    private func handlesSignal(_ number: Int32) -> Bool {
        let caught = Self.readFile(at: "/proc/\(pid)/status")?.firstMatch(of: /SigCgt:\s*(\w+)/)
        return caught.flatMap { UInt64($0.1, radix: 16) }.map { $0 >> (number - 1) & 1 == 1 } ?? false
    }

    /// Waits for the process to exit. Returns false on timeout.
    func waitForExit(within timeout: Duration) async throws -> Bool {
        try await pollUntil(within: timeout, every: .milliseconds(20)) {
            reapIfExited()
            return state == .exited
        }
    }

    /// Collects the exit status if the process is a child of this one, so that no zombie remains.
    private func reapIfExited() {
        var status: Int32 = 0
        _ = waitpid(pid, &status, WNOHANG)
    }

    private static var currentBootID: String? { readFile(at: "/proc/sys/kernel/random/boot_id")?.trimmed }

    private static func readProcStat(of pid: Int32) -> (letter: Character, threadCount: Int, startTicks: UInt64)? {
        // The program name is in parentheses and may contain any character, so parse from the last parenthesis.
        guard let text = readFile(at: "/proc/\(pid)/stat"), let parenthesis = text.lastIndex(of: ")") else {
            return nil
        }
        let fields = text[text.index(after: parenthesis)...].split(separator: " ")
        guard fields.count > 19, let letter = fields[0].first, let ticks = UInt64(fields[19]) else { return nil }
        return (letter, Int(fields[17]) ?? 1, ticks)
    }

    private static func readFile(at path: String) -> String? {
        try? String(contentsOfFile: path, encoding: .utf8)  // Dropped: the read error means the process is gone.
    }
}

/// Polls `condition` until it is true. Returns false on timeout.
func pollUntil(
    within timeout: Duration, every interval: Duration, _ condition: () async throws -> Bool
) async throws -> Bool {
    let deadline = ContinuousClock.now + timeout
    while true {
        if try await condition() { return true }
        if ContinuousClock.now >= deadline { return false }
        try await Task.sleep(for: interval)
    }
}
