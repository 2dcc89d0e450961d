#if ServiceLifecycle
public import ServiceLifecycle

extension Node: Service {}
#endif
