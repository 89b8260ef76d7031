UPDATE customers SET email = 'masked';
