"""The keys of the whole cluster are changed from one member, everywhere or nowhere."""
