import ApusCLibuv
import Glibc

extension EventLoop {
    /// Runs `work` on libuv's thread pool, then `completion` on the loop. `completion` runs exactly once, after this
    /// method returns. Must be called on the loop. The pool has four threads and runs at most two DNS lookups at a
    /// time.
    public func offload<Value: Sendable>(
        _ work: @escaping @Sendable () -> Result<Value, SystemError>,
        completion: @escaping (Result<Value, SystemError>) -> Void
    ) {
        assertOnLoop()
        guard !isShuttingDown else {
            return executeLater { completion(.failure(SystemError(operation: "use the thread pool", code: ESHUTDOWN))) }
        }
        let job = PoolJob(loop: self)
        // A pool thread writes this variable and the loop then reads it. libuv synchronizes the handover.
        var outcome: Result<Value, SystemError>?
        job.work = { outcome = work() }
        job.completion = {
            completion(outcome ?? .failure(SystemError(operation: "use the thread pool", code: ECANCELED)))
        }
        job.start(on: uv)
    }

    /// Resolves a host name or numeric address to IP addresses, in order of preference. A lookup can take many seconds,
    /// so it runs on libuv's thread pool. Must be called on the loop. `completion` runs exactly once on the loop, after
    /// this method returns.
    public func resolveHost(
        _ host: String, completion: @escaping (Result<[String], SystemError>) -> Void
    ) {
        assertOnLoop()
        guard !isShuttingDown else {
            return executeLater { completion(.failure(SystemError(operation: "resolve \(host)", code: ESHUTDOWN))) }
        }
        DNSLookup(host, loop: self, completion).start(on: uv)
    }
}

/// A job on libuv's thread pool, retained by its libuv request.
///
/// A pool thread runs `work`, then the loop runs `completion`. libuv synchronizes the handover.
private final class PoolJob {
    var work: () -> Void = {}
    var completion: () -> Void = {}
    private let loop: EventLoop
    private let request = UnsafeMutablePointer<uv_work_t>.allocate(capacity: 1)

    init(loop: EventLoop) { self.loop = loop }

    deinit { request.deallocate() }

    func start(on uv: UnsafeMutablePointer<uv_loop_t>) {
        request.pointee.data = Unmanaged.passRetained(self).toOpaque()
        // The result is ignored, because `uv_queue_work` fails only if the work callback is missing.
        uv_queue_work(
            uv, request, { PoolJob.fromRequest($0)?.takeUnretainedValue().work() },
            { request, _ in
                guard let job = PoolJob.fromRequest(request)?.takeRetainedValue() else { return }
                job.loop.beginTurn()
                job.completion()
            })
    }

    private static func fromRequest(_ request: UnsafeMutablePointer<uv_work_t>?) -> Unmanaged<PoolJob>? {
        request.map { Unmanaged.fromOpaque($0.pointee.data) }
    }
}

/// A DNS lookup in progress.
private final class DNSLookup {
    private let host: String
    private let loop: EventLoop
    private let completion: (Result<[String], SystemError>) -> Void
    private let request = UnsafeMutablePointer<uv_getaddrinfo_t>.allocate(capacity: 1)

    init(_ host: String, loop: EventLoop, _ completion: @escaping (Result<[String], SystemError>) -> Void) {
        self.host = host
        self.loop = loop
        self.completion = completion
    }

    deinit { request.deallocate() }

    func start(on uv: UnsafeMutablePointer<uv_loop_t>) {
        let retained = Unmanaged.passRetained(self)
        request.pointee.data = retained.toOpaque()
        var hints = addrinfo()
        hints.ai_family = AF_UNSPEC
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        let result = uv_getaddrinfo(
            uv, request,
            { request, status, list in
                defer { uv_freeaddrinfo(list) }
                guard let data = request?.pointee.data else { return }
                let lookup = Unmanaged<DNSLookup>.fromOpaque(data).takeRetainedValue()
                lookup.loop.beginTurn()
                lookup.completeLookup(status: status, addresses: list)
            }, host, nil, &hints)
        guard result < 0 else { return }
        retained.release()
        loop.executeLater { [completion, error = resolutionError(forCode: result)] in completion(.failure(error)) }
    }

    private func completeLookup(status: Int32, addresses list: UnsafeMutablePointer<addrinfo>?) {
        guard status == 0 else { return completion(.failure(resolutionError(forCode: status))) }
        var hosts: [String] = []
        var next = list
        while let entry = next {
            if let name = entry.pointee.ai_addr, let address = SocketAddress.decode(name), !hosts.contains(address.host)
            {
                hosts.append(address.host)
            }
            next = entry.pointee.ai_next
        }
        completion(hosts.isEmpty ? .failure(resolutionError(forCode: UV_EAI_NODATA.rawValue)) : .success(hosts))
    }

    private func resolutionError(forCode code: Int32) -> SystemError {
        SystemError(
            operation: "resolve \(host)", code: -code, advice: "check the host name and this machine's DNS settings")
    }
}
