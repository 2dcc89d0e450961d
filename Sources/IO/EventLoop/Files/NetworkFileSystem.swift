import ApusCLibuv

/// Detects whether a directory is on a network file system.
public enum NetworkFileSystem {
    /// Returns the name of the network file system that holds `directory`, or nil if the file system type is not a
    /// known network type.
    public static func name(forDirectory directory: String) -> String? {
        fileSystemMagicNumber(forDirectory: directory).flatMap { namesByMagicNumber[$0] }
    }

    /// Returns the file system's magic number as listed in `statfs(2)`, or nil if it cannot be determined.
    public static func fileSystemMagicNumber(forDirectory directory: String) -> UInt64? {
        var request = uv_fs_t()
        defer { uv_fs_req_cleanup(&request) }
        guard uv_fs_statfs(nil, &request, directory, nil) == 0, let statistics = request.ptr else { return nil }
        return statistics.assumingMemoryBound(to: uv_statfs_t.self).pointee.f_type
    }

    /// The names of network file systems, keyed by their `statfs(2)` magic number.
    private static let namesByMagicNumber: [UInt64: String] = [
        0x6969: "NFS", 0xFF53_4D42: "CIFS", 0xFE53_4D42: "SMB", 0x517B: "SMB", 0x0102_1997: "9P", 0x00C3_6400: "Ceph",
        0x5346_414F: "AFS",
    ]
}
