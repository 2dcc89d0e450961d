import Glibc

/// Returns the numeric IP addresses of this machine's network interfaces.
public func localInterfaceAddresses() -> Set<String> {
    var first: UnsafeMutablePointer<ifaddrs>?
    guard getifaddrs(&first) == 0 else { return ["127.0.0.1", "::1"] }
    defer { freeifaddrs(first) }
    var found: Set<String> = []
    var next = first
    while let interface = next {
        next = interface.pointee.ifa_next
        guard let address = interface.pointee.ifa_addr else { continue }
        let length: Int
        switch Int32(address.pointee.sa_family) {
        case AF_INET: length = MemoryLayout<sockaddr_in>.size
        case AF_INET6: length = MemoryLayout<sockaddr_in6>.size
        default: continue
        }
        var text = [CChar](repeating: 0, count: Int(NI_MAXHOST))
        guard
            getnameinfo(address, socklen_t(length), &text, socklen_t(text.count), nil, 0, NI_NUMERICHOST) == 0
        else { continue }
        // Strip the `%interface` suffix that the system appends to link-local addresses.
        found.insert(String(decoding: text.prefix { $0 != 0 && $0 != 37 }.map { UInt8(bitPattern: $0) }, as: UTF8.self))
    }
    return found
}
