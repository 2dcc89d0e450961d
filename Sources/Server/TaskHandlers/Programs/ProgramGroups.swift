import ApusCChild
import Foundation
import Synchronization

/// Kills the descendants of child programs if this process is killed. The kernel kills only the programs themselves.
///
/// A watchdog shell, started with the first program, reads the active process groups from a pipe. When this process
/// dies, the pipe closes and the shell kills those groups. A process that has left its group with `setsid` is
/// deliberately not killed.
final class ProgramGroups: Sendable {
    static let shared = ProgramGroups()

    private struct State {
        var groups: Set<pid_t> = []  // Bound: one per running program.
        var watchdog: pid_t = 0
        var pipe: Descriptor?
    }

    private let state = Mutex(State())

    /// The watchdog script. It ignores the signals that a terminal or supervisor sends to all processes, and exits when
    /// the pipe closes.
    private static let script = """
        trap '' HUP INT QUIT TERM
        all=' '
        while read -r sign group; do
            case $sign in
            +) all="$all$group " ;;
            -) all="${all%% "$group" *} ${all#* "$group" }" ;;
            esac
        done
        for group in $all; do kill -s KILL -- "-$group"; done
        """

    /// Registers the process group of a program that has just started.
    func add(processGroup group: pid_t) {
        state.withLock { state in
            state.groups.insert(group)
            guard !Self.trySendToWatchdog("+ \(group)\n", over: state.pipe) else { return }
            // The write to the watchdog process failed, so start a new watchdog. Either none has been started yet, or
            // the previous watchdog was killed.
            if state.watchdog > 0 { _ = child_end(state.watchdog) }
            (state.watchdog, state.pipe) = Self.startWatchdog()
            // Dropped: the write error, because the only effect is that a program's children may outlive the node.
            _ = Self.trySendToWatchdog(state.groups.map { "+ \($0)\n" }.joined(), over: state.pipe)
        }
    }

    /// Unregisters a process group. Must be called before the program is reaped, so that the group's ID cannot have
    /// been reused.
    func remove(processGroup group: pid_t) {
        state.withLock { state in
            state.groups.remove(group)
            // Dropped: the write error, because a watchdog process that has died cannot wrongly kill this group.
            _ = Self.trySendToWatchdog("- \(group)\n", over: state.pipe)
        }
    }

    private static func trySendToWatchdog(_ text: String, over pipe: Descriptor?) -> Bool {
        guard let pipe else { return false }
        return Array(text.utf8).withUnsafeBytes { write(pipe.number, $0.baseAddress, $0.count) } == text.utf8.count
    }

    private static func startWatchdog() -> (pid_t, Descriptor?) {
        var ends: [Int32] = [-1, -1]
        let devNull = open("/dev/null", O_RDWR | O_CLOEXEC)
        defer { if devNull >= 0 { close(devNull) } }
        guard devNull >= 0, child_pipe(&ends) == 0 else { return (0, nil) }
        defer { close(ends[0]) }
        // Dropped: the descriptor error, because programs can run without the watchdog process.
        let pipe = try? Descriptor(ends[1], action: "create", errorLocation: "a pipe")
        // Make the pipe non-blocking. Otherwise, if the watchdog process were stopped, a write to its full pipe would
        // block the threads that run programs.
        _ = fcntl(ends[1], F_SETFL, O_NONBLOCK)
        let words: [String] = ["sh", "-c", script]
        var arguments = words.map { strdup($0) } + [nil]
        defer { for argument in arguments { free(argument) } }
        var environment: [UnsafeMutablePointer<CChar>?] = [nil]
        let child = child_start("/bin/sh", &arguments, &environment, "/", [ends[0], devNull, devNull, devNull], true)
        return child > 0 ? (child, pipe) : (0, nil)
    }
}
