import Foundation

/// The error for a process that could not be started.
package struct LaunchError: Error, CustomStringConvertible {
    var executable: String
    var reason: String
    package var description: String { "cannot start \(executable): \(reason)" }
}

/// Starts a process that outlives this one. The child runs in a new session, reads from `inputPath` and appends its
/// output to the file at `logPath`. Both are open when this function returns. All other descriptors are closed, and no
/// signal is ignored or blocked.
///
/// `posix_spawn` does this setup in C between fork and exec, so no memory or lock of this process is touched.
func launchDetached(
    executable: String, arguments: [String], environment: [String: String], inputPath: String = "/dev/null",
    logPath: String
) throws(LaunchError) -> ProcessIdentity {
    func throwIfNonzero(errorCode code: Int32) throws(LaunchError) {
        if code != 0 { throw LaunchError(executable: executable, reason: String(cString: strerror(code))) }
    }

    var actions = posix_spawn_file_actions_t()
    try throwIfNonzero(errorCode: posix_spawn_file_actions_init(&actions))
    defer { posix_spawn_file_actions_destroy(&actions) }
    try throwIfNonzero(errorCode: posix_spawn_file_actions_addopen(&actions, 0, inputPath, O_RDONLY, 0))
    try throwIfNonzero(
        errorCode: posix_spawn_file_actions_addopen(&actions, 1, logPath, O_WRONLY | O_CREAT | O_APPEND, 0o644))
    try throwIfNonzero(errorCode: posix_spawn_file_actions_adddup2(&actions, 1, 2))
    // Close every other descriptor in the child explicitly, because descriptors inherited from a shell lack the
    // close-on-exec flag. The loop may miss a descriptor that another thread opens meanwhile. That is harmless, because
    // such a descriptor has the flag.
    for descriptor in try openDescriptors() where descriptor > 2 {
        try throwIfNonzero(errorCode: posix_spawn_file_actions_addclose(&actions, descriptor))
    }

    var attributes = posix_spawnattr_t()
    try throwIfNonzero(errorCode: posix_spawnattr_init(&attributes))
    defer { posix_spawnattr_destroy(&attributes) }
    var none = sigset_t()
    var all = sigset_t()
    sigemptyset(&none)
    sigfillset(&all)
    try throwIfNonzero(errorCode: posix_spawnattr_setsigmask(&attributes, &none))
    try throwIfNonzero(errorCode: posix_spawnattr_setsigdefault(&attributes, &all))
    let flags = newSessionFlag | Int16(POSIX_SPAWN_SETSIGMASK) | Int16(POSIX_SPAWN_SETSIGDEF)
    try throwIfNonzero(errorCode: posix_spawnattr_setflags(&attributes, flags))

    var pid: pid_t = 0
    let pairs = environment.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }
    let code = withCStrings([executable] + arguments) { arguments in
        withCStrings(pairs) { pairs in posix_spawn(&pid, executable, &actions, &attributes, arguments, pairs) }
    }
    try throwIfNonzero(errorCode: code)
    // A child that has already exited remains in the process table as a zombie, so this lookup still succeeds.
    guard let identity = ProcessIdentity(pid: pid) else {
        throw LaunchError(executable: executable, reason: "cannot read /proc/\(pid)")
    }
    return identity
}

/// Calls `body` with a null-terminated array of C strings, as exec and spawn expect, and frees the array afterward.
func withCStrings<Result>(
    _ strings: [String], _ body: (UnsafePointer<UnsafeMutablePointer<CChar>?>) -> Result
) -> Result {
    let pointers = UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>.allocate(capacity: strings.count + 1)
    for (index, string) in strings.enumerated() { (pointers + index).initialize(to: strdup(string)) }
    (pointers + strings.count).initialize(to: nil)
    defer {
        for index in strings.indices { free(pointers[index]) }
        pointers.deallocate()
    }
    return body(pointers)
}

/// `POSIX_SPAWN_SETSID` of glibc 2.26 and later, which Swift does not import. In a new session, the child is unaffected
/// by Ctrl-C and by closing the terminal.
private let newSessionFlag: Int16 = 0x80

private func openDescriptors() throws(LaunchError) -> [Int32] {
    do {
        return try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd").compactMap { Int32($0) }
    } catch {
        throw LaunchError(executable: "/proc/self/fd", reason: error.localizedDescription)
    }
}
